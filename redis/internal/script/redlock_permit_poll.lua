-- Polls for all waiters of one process, as lock_poll does for those of a lock.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   1 inst  2 number of the probe or ''  3 '1' if it listens  4... records
-- reply  {ms to the next deadline, now, receivers of the probe (-1 not asked, -2
--         not permitted), then per record 1 + its permit if it holds one, else
--         -1 - rank, or 0 if it is not known here}
--@clock
--@redlock_permit_queue
--@probe
if redis.call('EXISTS', KEYS[2]) == 1 then keepAlive(ARGV[1], ARGV[3] == '1') end
promote()
local one = firstHolder()
local reply = {one[2] and one[2] - now or -2, now, probe()}
for i = 4, #ARGV do
  local state, rank = 0, redis.call('ZRANK', KEYS[2], ARGV[i])
  if rank then
    state = -1 - rank
  else
    local permit = permitOf(string.match(ARGV[i], '^[^|]+|[^|]+'))
    if permit then state = 1 + permit end
  end
  reply[#reply + 1] = state
end
return reply
