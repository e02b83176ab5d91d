-- Releases a hold and admits the waiters that now fit.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   1 attempt ID  2 mode  3 present if a long lease has extended the TTL of KEYS[3]
-- reply  1 if the attempt held, else 0
local ended = redis.call('ZREM', KEYS[1], ARGV[2] .. '|' .. ARGV[1])
if @GUARDED@ then mirror(KEYS[1], ARGV[2] .. '|' .. ARGV[1]) end
redis.call('HDEL', KEYS[3], ARGV[1])
if ARGV[3] and redis.call('EXISTS', KEYS[1]) == 0 then redis.call('PEXPIRE', KEYS[3], @IDLE_RETENTION@) end
if redis.call('EXISTS', KEYS[2]) == 0 then return ended end
--@clock
--@shared_queue
promote()
return ended
