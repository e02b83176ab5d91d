-- Admits waiters to a reader-writer lock or a semaphore. Needs keepRegister, removeExpired, holderCount,
-- fits and grantTo of the script set, and as KEYS[3] a hash whose field m is at least every
-- waiter's limit.
local function maxLimit() return tonumber(redis.call('HGET', KEYS[3], 'm') or 0) end
local function setMaxLimit(limit)
  redis.call('HSET', KEYS[3], 'm', limit)
  keepRegister()
end
-- Admits waiters from the head of the queue while they fit, each for the time within which
-- it must confirm. A first waiter that does not fit blocks all behind it, so a writer
-- cannot starve. In a semaphore it blocks only those whose limit is no larger: a waiter
-- that does not fit while others would has a smaller limit than they have, as during the
-- rollout of a larger limit. newcomer is the limit of the acquire that is calling, if there
-- is one. Returns whether a semaphore has admitted every waiter that fits, so that a
-- newcomer that fits overtakes nobody who could be admitted.
local function promote(newcomer)
  if @QUARANTINE_LEFT@ > 0 then return false end
  removeExpired()
  local grants, allAdmitted = 0, false
  local function admit(record, inst, seq, mode, limit)
    redis.call('ZREM', KEYS[2], record)
    if isGone(inst) then return 0 end
    if @GUARDED@ then guardWaiter(KEYS[4], inst, seq) end
    grantTo(inst, seq, mode, limit)
    grants = grants + 1
    return 1
  end
  local function admitLargerLimits()
    local held, known, most = holderCount(), maxLimit(), 0
    if math.max(known, newcomer or 0) <= held then return end
    for _, record in ipairs(redis.call('ZRANGE', KEYS[2], 0, @DEAD@ - 1)) do
      local inst, seq, mode, limit = string.match(record, '^([^|]+)|([^|]+)|(%a)|(%d+)|')
      limit = tonumber(limit or 0)
      if limit > held and grants < @GRANTS@ and isAlive(inst) then
        held = held + admit(record, inst, seq, mode, limit)
      else
        most = math.max(most, limit)
      end
    end
    if allAdmitted and most ~= known then setMaxLimit(most) end
  end
  while grants < @GRANTS@ do
    local record, inst, seq, mode, limit = firstWaiter()
    if not record then break end
    if not fits(mode, limit) then
      if limit > 0 then
        allAdmitted = redis.call('ZCARD', KEYS[2]) < @DEAD@
        admitLargerLimits()
      end
      break
    end
    admit(record, inst, seq, mode, limit)
  end
  if grants == @GRANTS@ then continueLater() end
  deleteIfEmpty()
  return allAdmitted and grants < @GRANTS@
end
