-- Polls for all waiters of one process, as lock_poll does for those of a lock.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   1 inst  2 number of the probe or ''  3 '1' if it listens  4... records
-- reply  {ms to the next deadline, now, receivers of the probe (-1 not asked, -2
--         not permitted), then per record its token if it holds, else -1 - rank,
--         or 0 if it is not known here, and the ms that a holder has left}
--@clock
--@shared_queue
--@probe
if redis.call('EXISTS', KEYS[2]) == 1 then keepAlive(ARGV[1], ARGV[3] == '1') end
promote()
local one = firstHolder()
local reply = {one[2] and one[2] - now or @QUARANTINE_LEFT@ > 0 and @QUARANTINE_LEFT@ or -2, now, probe()}
for i = 4, #ARGV do
  local state, left, rank = 0, 0, redis.call('ZRANK', KEYS[2], ARGV[i])
  if rank then
    state = -1 - rank
  else
    local attemptID, mode = string.match(ARGV[i], '^([^|]+|[^|]+)|(%a)')
    local deadline = redis.call('ZSCORE', KEYS[1], mode .. '|' .. attemptID)
    if deadline and tonumber(deadline) > now then
      left = deadline - now
      state = tonumber(redis.call('HGET', KEYS[3], attemptID) or 0)
      if state == 0 then state = nextToken(attemptID) end
    end
  end
  reply[#reply + 1] = state
  reply[#reply + 1] = left
end
return reply
