-- Cancels an attempt in any state: removes it from the queue, or ends a grant that crossed
-- the cancellation, and hands the lock to the next waiter.
-- KEYS   1 state  2 queue  3 token  4 waiters
-- ARGV   1 attempt ID  2 record
-- reply  2 if it held the lock, 1 if it was queued, 0 if neither
local ended = redis.call('ZREM', KEYS[2], ARGV[2])
local holder = redis.call('GET', KEYS[1])
if holder == ARGV[1] then
  redis.call('DEL', KEYS[1])
  holder, ended = false, 2
end
if redis.call('EXISTS', KEYS[2]) == 0 then
  redis.call('DEL', KEYS[4])
  return ended
end
if holder then return ended end
--@clock
--@lock_queue
promote()
return ended
