-- Ends the holds, a bounded number at a time, notifies their processes, and admits the
-- waiters once no hold is left.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   the holders that are ended, as shared_inspect returns them; none: all
-- reply  {holds that were ended, holds that are left}
--@clock
--@shared_queue
--@notify_broken
-- A state that is not a sorted set was written by another program, and no script can read
-- it.
if type(redis.pcall('ZCARD', KEYS[1])) ~= 'number' then redis.call('DEL', KEYS[1]) end
removeExpired()
local members, ended = ARGV, 0
if #ARGV == 0 then members = redis.call('ZRANGE', KEYS[1], 0, @BOUND@ - 1) end
for _, member in ipairs(members) do
  if redis.call('ZREM', KEYS[1], member) == 1 then
    redis.call('HDEL', KEYS[3], string.sub(member, 3))
    if @GUARDED@ then mirror(KEYS[1], member) end
    notifyBroken(string.sub(member, 3))
    ended = ended + 1
  end
end
local left = #ARGV == 0 and redis.call('ZCARD', KEYS[1]) or 0
if left == 0 then promote() end
return {ended, left}
