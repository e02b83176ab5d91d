-- Asks one of several servers for its vote on one side of a reader-writer lock,
-- and for a place in its queue if the caller wants to wait there.
-- KEYS   1 state (sorted set)  2 queue  3 register (hash)  4 waiters  5 guard
-- ARGV   1 attempt ID inst|seq  2 last server time, in ms, at which to execute this
--        3 '' to try, else the ticket to queue with, '0' for a new one  4 record
--        5 proposed token  6 name for the server  7 mode
-- reply  as of redlock_lock_acquire
--@clock
if now > tonumber(ARGV[2]) then return {-1, 0, now} end
local proposedName = ARGV[6]
--@redlock_guard
--@shared_queue
local attemptID, mode = ARGV[1], ARGV[7]
local function grant()
  hold(mode, attemptID, @LEASE@)
  redis.call('ZREM', KEYS[2], ARGV[4])
  local token = tonumber(redis.call('HGET', KEYS[3], attemptID) or 0)
  if token == 0 then
    token = proposeToken(redis.call('HGET', KEYS[3], 'f'), ARGV[5])
    redis.call('HSET', KEYS[3], 'f', token, attemptID, token)
  end
  keepRegister()
  return {1, token, now, 0, server, 0}
end
if redis.call('EXISTS', KEYS[2]) == 1 then promote() else removeExpired() end
local deadline = redis.call('ZSCORE', KEYS[1], mode .. '|' .. attemptID)
if deadline and tonumber(deadline) > now then return grant() end
redis.call('HDEL', KEYS[3], attemptID)
if redis.call('EXISTS', KEYS[2]) == 0 and fits(mode, 0) then return grant() end
local ticket, rank = enqueue(ARGV[4], ARGV[3])
local one = firstHolder()
local holder = string.sub(one[1] or '', 3)
return {0, one[2] and one[2] - now or -2, now, ticket, rank, holder,
  tonumber(redis.call('HGET', KEYS[3], holder) or 0), 0, server}
