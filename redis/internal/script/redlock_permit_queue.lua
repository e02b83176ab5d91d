--@queue
--@register
-- The permits of a semaphore have numbers, and each is a mutex. The
-- state is a set of the permits that are held, each with its deadline. The register
-- is a hash: f, the last fencing token; l, the limit last used; m, see promote; s<permit>,
-- the holder of each permit; inst|seq, the permit of each holder; #inst|seq, its token.
local function drop(attemptID)
  local permit = redis.call('HGET', KEYS[3], attemptID)
  redis.call('HDEL', KEYS[3], attemptID, '#' .. attemptID)
  if not permit or redis.call('HGET', KEYS[3], 's' .. permit) ~= attemptID then return 0 end
  redis.call('HDEL', KEYS[3], 's' .. permit)
  if @GUARDED@ then mirror(KEYS[1], permit) end
  return redis.call('ZREM', KEYS[1], permit)
end
local function removeExpired()
  for _, permit in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', now, 'LIMIT', 0, @BOUND@)) do
    local attemptID = redis.call('HGET', KEYS[3], 's' .. permit)
    if attemptID then drop(attemptID) end
    redis.call('ZREM', KEYS[1], permit)
  end
end
local function taken(permit)
  local deadline = redis.call('ZSCORE', KEYS[1], permit)
  return deadline and tonumber(deadline) > now
end
-- Returns the permit of a holder whose deadline has not passed.
local function permitOf(attemptID)
  local permit = redis.call('HGET', KEYS[3], attemptID)
  if permit and taken(permit) and redis.call('HGET', KEYS[3], 's' .. permit) == attemptID then return permit end
end
local function take(permit, attemptID, ms)
  redis.call('ZADD', KEYS[1], now + ms, permit)
  if @GUARDED@ and guardedAttempts[attemptID] then mirror(KEYS[1], permit, now + ms) end
  if redis.call('PTTL', KEYS[1]) < ms + 1000 then redis.call('PEXPIRE', KEYS[1], ms + 1000) end
  redis.call('HSET', KEYS[3], 's' .. permit, attemptID, attemptID, permit)
  keepRegister()
end
local function holderCount() return redis.call('ZCARD', KEYS[1]) end
local function fits(_, limit) return holderCount() < limit end
-- Finds a free permit below the limit, from an arbitrary one on. There is one if
-- fewer are held.
local function freePermit(limit)
  -- Without TIME, clock alone is always a multiple of 1000.
  local start = (clock + now) % limit
  for i = 0, limit - 1 do
    local permit = string.format('%.0f', (start + i) % limit)
    if not taken(permit) then return permit end
  end
end
local function grantTo(inst, seq, _, limit)
  local permit = freePermit(limit)
  take(permit, inst .. '|' .. seq, @CLAIM@)
  notifyGrant(inst, seq, permit + 1)
end
--@promote
