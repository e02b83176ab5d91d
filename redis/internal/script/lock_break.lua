-- Ends the hold, notifies its process, and hands the lock to the next waiter.
-- KEYS   1 state  2 queue  3 token  4 waiters
-- ARGV   the holders that may be ended, as lock_inspect returns them; none: any holder
-- reply  {holds that were ended, holds that are left}, or {-1, 0} if the key is no lock
--@clock
--@lock_queue
--@notify_broken
local holder, ended = redis.pcall('GET', KEYS[1]), 0
-- A raw name may be the key of an application's data: only a string with a TTL can be a lock.
if @RAW_NAMES@ and holder and (type(holder) == 'table' or redis.call('PTTL', KEYS[1]) == -1) then return {-1, 0} end
-- A value that is not a string was written by another program, and no script can read it.
local selected = #ARGV == 0 or type(holder) == 'table'
for _, attemptID in ipairs(ARGV) do selected = selected or attemptID == holder end
if holder and not selected then return {0, 0} end
if holder then
  redis.call('DEL', KEYS[1])
  ended = 1
  if type(holder) == 'string' then notifyBroken(holder) end
end
promote()
return {ended, 0}
