-- Releases a permit and admits the waiters that now fit.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   1 attempt ID  2 present if a long lease has extended the TTL of KEYS[3]
-- reply  1 if the attempt held a permit, else 0
--@clock
--@redlock_permit_queue
local held = permitOf(ARGV[1])
drop(ARGV[1])
if ARGV[2] and redis.call('EXISTS', KEYS[1]) == 0 then redis.call('PEXPIRE', KEYS[3], @IDLE_RETENTION@) end
if redis.call('EXISTS', KEYS[2]) == 1 then promote() end
return held and 1 or 0
