-- Puts one token in the place of another that holds the lock, as a new hold. One attempt,
-- whatever its number of deliveries. Each delivery starts the lease again, because the
-- client counts it from the request that got the reply.
-- A late copy of the exported hold's acquire can make its token the holder again, for a lease.
-- So the last ten imported tokens are remembered beyond the exporter's lease, and refused.
-- KEYS   1 state  2 queue  3 fence  4 waiters  5 imported tokens, each followed by a space
--        6 guard, which the exporter may have written although this process writes none
-- ARGV   1 token  2 last server time, in ms, at which to execute this
--        3 and 4 as in lock_acquire, not used  5 the token that holds the lock
-- reply  {1, fence, now}  granted
--        {0, -1, now, 0, -1, '', 0}  the other token does not hold the lock
--        {-1, 0, now}  too late: nothing was done
--        {-2, ms, now}  the server may have forgotten another import: nothing was done
--@clock
if now > tonumber(ARGV[2]) then return {-1, 0, now} end
--@lock_queue
if @QUARANTINE_LEFT@ > 0 then return {-2, @QUARANTINE_LEFT@, now} end
local holder = redis.call('GET', KEYS[1])
if holder == ARGV[1] then
  redis.call('PEXPIRE', KEYS[1], @LEASE@)
  return {1, tonumber(redis.call('GET', KEYS[3]) or nextFence()), now}
end
local imported = redis.call('GET', KEYS[5]) or ''
if holder ~= ARGV[5] or string.find(imported, ARGV[5] .. ' ', 1, true) then return {0, -1, now, 0, -1, '', 0} end
local remember = math.max(redis.call('PTTL', KEYS[5]), redis.call('PTTL', KEYS[1]) + @IDLE_RETENTION@)
redis.call('SET', KEYS[5], ARGV[5] .. ' ' .. string.sub(imported, 1, 256), 'PX', remember)
redis.call('SET', KEYS[1], ARGV[1], 'PX', @LEASE@)
redis.call('DEL', KEYS[6])
return {1, nextFence(), now}
