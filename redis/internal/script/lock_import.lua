-- Makes an attempt the holder in the place of an exported hold, as a new hold. One attempt,
-- whatever its number of deliveries. Each delivery starts the lease again, because the
-- client counts it from the request that got the reply.
-- A late copy of the exported hold's acquire can make its attempt ID the holder again, for a lease.
-- So the last ten imported attempt IDs are remembered beyond the exporter's lease, and refused.
-- KEYS   1 state  2 queue  3 token  4 waiters  5 imported attempt IDs, each followed by a space
--        6 guard, which the exporter may have written although this process writes none
-- ARGV   1 attempt ID  2 last server time, in ms, at which to execute this
--        3 and 4 as in lock_acquire, not used  5 the attempt ID of the exported hold
-- reply  {1, token, now}  granted
--        {0, -1, now, 0, -1, '', 0}  the exported hold does not have the lock
--        {-1, 0, now}  too late: nothing was done
--        {-2, ms, now}  the server may have forgotten another import: nothing was done
--@clock
if now > tonumber(ARGV[2]) then return {-1, 0, now} end
--@lock_queue
if @QUARANTINE_LEFT@ > 0 then return {-2, @QUARANTINE_LEFT@, now} end
local holder = redis.call('GET', KEYS[1])
if holder == ARGV[1] then
  redis.call('PEXPIRE', KEYS[1], @LEASE@)
  return {1, tonumber(redis.call('GET', KEYS[3]) or nextToken()), now}
end
local imported = redis.call('GET', KEYS[5]) or ''
if holder ~= ARGV[5] or string.find(imported, ARGV[5] .. ' ', 1, true) then return {0, -1, now, 0, -1, '', 0} end
local remember = math.max(redis.call('PTTL', KEYS[5]), redis.call('PTTL', KEYS[1]) + @IDLE_RETENTION@)
redis.call('SET', KEYS[5], ARGV[5] .. ' ' .. string.sub(imported, 1, 256), 'PX', remember)
redis.call('SET', KEYS[1], ARGV[1], 'PX', @LEASE@)
redis.call('DEL', KEYS[6])
return {1, nextToken(), now}
