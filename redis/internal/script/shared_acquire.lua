-- Takes a permit or one side of a reader-writer lock, or gives its caller a place
-- in the queue. One attempt, whatever its number of deliveries.
-- KEYS   1 state (sorted set)  2 queue  3 register (hash)  4 waiters
-- ARGV   1 attempt ID inst|seq  2 last server time, in ms, at which to execute this
--        3 '' to try, else the ticket to queue with, '0' for a new one  4 record
--        5 mode, 'w' alone or 'r' with others  6 limit, 0 for none
-- reply  the token alone, which is also the time in µs: granted
--        {1, token, now, other limit}  granted
--        {0, ms to the next deadline, now, ticket, rank, a holder, its token,
--         other limit}  held
--        {-1, 0, now}  too late: nothing was done
--        {-2, ms, now}  the server grants nothing yet, for so long: nothing was done
--        The other limit is the one that somebody else uses here, or 0.
--@clock
if now > tonumber(ARGV[2]) then return {-1, 0, now} end
--@quarantine
if @QUARANTINE_LEFT@ > 0 then return {-2, @QUARANTINE_LEFT@, now} end
if redis.call('EXISTS', KEYS[1], KEYS[2]) == 0 then
  local token = clock
  local last = redis.call('HGET', KEYS[3], 'f')
  if last and tonumber(last) >= token then token = last + 1 end
  redis.call('ZADD', KEYS[1], now + @LEASE@, ARGV[5] .. '|' .. ARGV[1])
  if @GUARDED@ then mirror(KEYS[1], ARGV[5] .. '|' .. ARGV[1], now + @LEASE@) end
  redis.call('PEXPIRE', KEYS[1], @LEASE@ + 1000)
  redis.call('DEL', KEYS[3])
  redis.call('HSET', KEYS[3], 'f', token, 'l', ARGV[6], ARGV[1], token)
  redis.call('PEXPIRE', KEYS[3], '@RETENTION@')
  if token == clock then return token end
  return {1, token, now, 0}
end
--@shared_queue
local attemptID, mode, limit = ARGV[1], ARGV[5], tonumber(ARGV[6])
local member = mode .. '|' .. attemptID
local allAdmitted = false
if redis.call('EXISTS', KEYS[2]) == 1 then allAdmitted = promote(limit) else removeExpired() end
local other = 0
if limit > 0 then
  local last = tonumber(redis.call('HGET', KEYS[3], 'l') or limit)
  if last ~= limit and redis.call('EXISTS', KEYS[1], KEYS[2]) > 0 then other = last end
end
local deadline = redis.call('ZSCORE', KEYS[1], member)
local held = deadline and tonumber(deadline) > now
if held or (allAdmitted and limit > 0 or redis.call('EXISTS', KEYS[2]) == 0) and fits(mode, limit) then
  hold(mode, attemptID, @LEASE@)
  redis.call('ZREM', KEYS[2], ARGV[4])
  local token = held and tonumber(redis.call('HGET', KEYS[3], attemptID) or 0) or 0
  if token == 0 then token = nextToken(attemptID) else keepRegister() end
  if limit > 0 then redis.call('HSET', KEYS[3], 'l', limit) end
  return {1, token, now, other}
end
local ticket, rank = enqueue(ARGV[4], ARGV[3])
if rank >= 0 and limit > maxLimit() then setMaxLimit(limit) end
local one = firstHolder()
local holder = string.sub(one[1] or '', 3)
return {0, one[2] and one[2] - now or -2, now, ticket, rank, holder,
  tonumber(redis.call('HGET', KEYS[3], holder) or 0), other}
