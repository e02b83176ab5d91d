--@queue
--@register
-- The permits of a semaphore are slots with numbers, and each is a mutex. The
-- state is a set of the slots that are held, each with its deadline. The register
-- is a hash: f, the last fencing token; l, the limit last used; m, see promote; s<slot>,
-- the holder of each slot; inst|seq, the slot of each holder; #inst|seq, its token.
local function drop(attemptID)
  local slot = redis.call('HGET', KEYS[3], attemptID)
  redis.call('HDEL', KEYS[3], attemptID, '#' .. attemptID)
  if not slot or redis.call('HGET', KEYS[3], 's' .. slot) ~= attemptID then return 0 end
  redis.call('HDEL', KEYS[3], 's' .. slot)
  if @GUARDED@ then mirror(KEYS[1], slot) end
  return redis.call('ZREM', KEYS[1], slot)
end
local function removeExpired()
  for _, slot in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', now, 'LIMIT', 0, @BOUND@)) do
    local attemptID = redis.call('HGET', KEYS[3], 's' .. slot)
    if attemptID then drop(attemptID) end
    redis.call('ZREM', KEYS[1], slot)
  end
end
local function taken(slot)
  local deadline = redis.call('ZSCORE', KEYS[1], slot)
  return deadline and tonumber(deadline) > now
end
-- Returns the slot of a holder whose deadline has not passed.
local function slotOf(attemptID)
  local slot = redis.call('HGET', KEYS[3], attemptID)
  if slot and taken(slot) and redis.call('HGET', KEYS[3], 's' .. slot) == attemptID then return slot end
end
local function take(slot, attemptID, ms)
  redis.call('ZADD', KEYS[1], now + ms, slot)
  if @GUARDED@ and guardedAttempts[attemptID] then mirror(KEYS[1], slot, now + ms) end
  if redis.call('PTTL', KEYS[1]) < ms + 1000 then redis.call('PEXPIRE', KEYS[1], ms + 1000) end
  redis.call('HSET', KEYS[3], 's' .. slot, attemptID, attemptID, slot)
  keepRegister()
end
local function holderCount() return redis.call('ZCARD', KEYS[1]) end
local function fits(_, limit) return holderCount() < limit end
-- Finds a free slot below the limit, from an arbitrary one on. There is one if
-- fewer are held.
local function freeSlot(limit)
  -- Without TIME, clock alone is always a multiple of 1000.
  local start = (clock + now) % limit
  for i = 0, limit - 1 do
    local slot = string.format('%.0f', (start + i) % limit)
    if not taken(slot) then return slot end
  end
end
local function grantTo(inst, seq, _, limit)
  local slot = freeSlot(limit)
  take(slot, inst .. '|' .. seq, @CLAIM@)
  notifyGrant(inst, seq, slot + 1)
end
--@promote
