-- Cancels an attempt in any state: removes it from the queue, or ends a grant that crossed
-- the cancellation.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   1 attempt ID  2 record
-- reply  2 if it held, 1 if it was queued, 0 if neither
--@clock
--@redlock_permit_queue
local ended = redis.call('ZREM', KEYS[2], ARGV[2])
if drop(ARGV[1]) == 1 then ended = 2 end
promote()
return ended
