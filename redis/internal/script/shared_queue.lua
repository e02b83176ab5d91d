--@queue
--@register
-- The state is a set of holders, mode|inst|seq, each with its deadline. The
-- register is a hash: f, the last fencing token; l, the limit last used; m, see promote;
-- and the token of each holder. A holder whose deadline has passed counts for nothing,
-- removed or not.
local function nextToken(attemptID)
  local token = clock
  local last = redis.call('HGET', KEYS[3], 'f')
  if last and tonumber(last) >= token then token = last + 1 end
  redis.call('HSET', KEYS[3], 'f', token, attemptID, token)
  keepRegister()
  return token
end
-- Sets a deadline and lets the key outlive it: the key ends by itself when all
-- holders have died, and never before one of them. The first write is ZADD, which
-- a server without memory refuses.
local function hold(mode, attemptID, ms)
  redis.call('ZADD', KEYS[1], now + ms, mode .. '|' .. attemptID)
  if @GUARDED@ and guardedAttempts[attemptID] then mirror(KEYS[1], mode .. '|' .. attemptID, now + ms) end
  if redis.call('PTTL', KEYS[1]) < ms + 1000 then redis.call('PEXPIRE', KEYS[1], ms + 1000) end
end
local function removeExpired()
  for _, member in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', now, 'LIMIT', 0, @BOUND@)) do
    redis.call('ZREM', KEYS[1], member)
    redis.call('HDEL', KEYS[3], string.sub(member, 3))
  end
end
local function holderCount() return redis.call('ZCOUNT', KEYS[1], '(' .. string.format('%.0f', now), '+inf') end
-- Reports whether one more holder fits: a writer alone, readers together, permits
-- up to the limit (0: no limit).
local function fits(mode, limit)
  local other = firstHolder()[1]
  if not other then return true end
  if mode == 'w' or string.sub(other, 1, 1) == 'w' then return false end
  return limit == 0 or holderCount() < limit
end
local function grantTo(inst, seq, mode)
  local attemptID = inst .. '|' .. seq
  hold(mode, attemptID, @CLAIM@)
  notifyGrant(inst, seq, nextToken(attemptID))
end
--@promote
