-- Cancels an attempt in any state: removes it from the queue, or ends a grant that crossed
-- the cancellation. Either may admit other waiters.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   1 attempt ID  2 record  3 mode
-- reply  2 if it held, 1 if it was queued, 0 if neither
local ended = redis.call('ZREM', KEYS[2], ARGV[2])
if redis.call('ZREM', KEYS[1], ARGV[3] .. '|' .. ARGV[1]) == 1 then ended = 2 end
if @GUARDED@ then mirror(KEYS[1], ARGV[3] .. '|' .. ARGV[1]) end
redis.call('HDEL', KEYS[3], ARGV[1])
if redis.call('EXISTS', KEYS[2]) == 0 then
  redis.call('DEL', KEYS[4])
  return ended
end
--@clock
--@shared_queue
promote()
return ended
