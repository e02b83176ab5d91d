-- Ends the holds, a bounded number at a time, notifies their processes, and admits the
-- waiters once no hold is left.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   the holders that are ended, as redlock_permit_inspect returns them; none: all
-- reply  {holds that were ended, holds that are left}
--@clock
--@redlock_permit_queue
--@notify_broken
-- A state that is not a sorted set was written by another program, and no script can read
-- it.
if type(redis.pcall('ZCARD', KEYS[1])) ~= 'number' then redis.call('DEL', KEYS[1]) end
removeExpired()
if #ARGV > 0 then
  local ended = 0
  for _, holder in ipairs(ARGV) do
    local attemptID = string.sub(holder, 3)
    if drop(attemptID) == 1 then
      notifyBroken(attemptID)
      ended = ended + 1
    end
  end
  promote()
  return {ended, 0}
end
local permits = redis.call('ZRANGE', KEYS[1], 0, @BOUND@ - 1)
for _, permit in ipairs(permits) do
  local attemptID = redis.call('HGET', KEYS[3], 's' .. permit)
  redis.call('ZREM', KEYS[1], permit)
  if @GUARDED@ then mirror(KEYS[1], permit) end
  if attemptID then
    drop(attemptID)
    notifyBroken(attemptID)
  end
end
local left = redis.call('ZCARD', KEYS[1])
if left == 0 then promote() end
return {#permits, left}
