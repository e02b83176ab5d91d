-- Releases a lock and hands it to the next waiter.
-- KEYS   1 state  2 queue  3 token  4 waiters
-- ARGV   1 attempt ID  2 present if a long lease has extended the TTL of KEYS[3]
-- reply  1 if the attempt held the lock, else 0
if redis.call('EXISTS', KEYS[2]) == 0 then
  if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
  if ARGV[2] then redis.call('PEXPIRE', KEYS[3], @IDLE_RETENTION@) end
  return redis.call('DEL', KEYS[1])
end
--@clock
--@lock_queue
local holder, ended = redis.call('GET', KEYS[1]), 0
if holder == ARGV[1] then
  ended = redis.call('DEL', KEYS[1])
  holder = false
end
if not holder then promote() end
return ended
