-- Asks one of several servers for its vote on one permit of a semaphore, or on any
-- permit, and for a place in its queue if the caller wants to wait there. A holder that
-- asks for another permit first gives up the one that it has.
-- KEYS   1 state (sorted set)  2 queue  3 register (hash)  4 waiters  5 guard
-- ARGV   1 attempt ID inst|seq  2 last server time, in ms, at which to execute this
--        3 '' to try, else the ticket to queue with, '0' for a new one  4 record
--        5 proposed token  6 name for the server  7 limit  8 permit
--        9 '1' if another permit will do, '2' if the caller has that permit already, by the
--        votes of other servers, '3' to keep another permit that the attempt has here
-- reply  as of redlock_lock_acquire, but with the limit that somebody else uses,
--        or 0, before the server, and after it the permit: the one that was granted, or that
--        of the holder, -1 if there is none
--@clock
if now > tonumber(ARGV[2]) then return {-1, 0, now} end
local proposedName = ARGV[6]
--@redlock_guard
--@redlock_permit_queue
local attemptID, limit, permit, any = ARGV[1], tonumber(ARGV[7]), ARGV[8], ARGV[9] == '1'
local allAdmitted = false
local hasQueue = redis.call('EXISTS', KEYS[2]) == 1
-- A hold takes its own permit before the queue is served. Otherwise two holds that lack this
-- vote would be offered each other's permit for ever.
local goesFirst = ARGV[9] == '2' and not taken(permit)
if hasQueue and not goesFirst then allAdmitted = promote(limit) else removeExpired() end
local other = tonumber(redis.call('HGET', KEYS[3], 'l') or limit)
if other == limit or redis.call('EXISTS', KEYS[1], KEYS[2]) == 0 then other = 0 end
local mine = permitOf(attemptID)
if not mine or not any and ARGV[9] ~= '3' and mine ~= permit then
  drop(attemptID)
  mine = nil
  -- The limit only decides who is admitted. It does not apply to a hold that exists: with a
  -- smaller limit than others have, that hold would lack this vote for as long as it lasts.
  if ARGV[9] == '2' or fits('r', limit) and (not any or allAdmitted or redis.call('EXISTS', KEYS[2]) == 0) then
    if not taken(permit) then mine = permit elseif any then mine = freePermit(limit) end
  end
end
if mine then
  take(mine, attemptID, @LEASE@)
  redis.call('ZREM', KEYS[2], ARGV[4])
  local token = tonumber(redis.call('HGET', KEYS[3], '#' .. attemptID) or 0)
  if token == 0 then
    token = proposeToken(redis.call('HGET', KEYS[3], 'f'), ARGV[5])
    redis.call('HSET', KEYS[3], 'f', token, '#' .. attemptID, token)
  end
  redis.call('HSET', KEYS[3], 'l', limit)
  if hasQueue and goesFirst then promote(limit) end
  return {1, token, now, other, server, tonumber(mine)}
end
local ticket, rank = enqueue(ARGV[4], ARGV[3])
if rank >= 0 and limit > maxLimit() then setMaxLimit(limit) end
local one = firstHolder()
local holder = one[1] and redis.call('HGET', KEYS[3], 's' .. one[1]) or ''
return {0, one[2] and one[2] - now or -2, now, ticket, rank, holder,
  tonumber(redis.call('HGET', KEYS[3], '#' .. holder) or 0), other, server, tonumber(one[1] or -1)}
