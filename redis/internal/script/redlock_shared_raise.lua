-- Writes a fencing token back to a server that has given its vote to the holder.
-- Readers hold together, so the server may have generated or stored that token for
-- another reader: then this one gets a greater token instead.
-- KEYS   1 state  2 register
-- ARGV   1 token  2 mode  3 fence
-- reply  the fence that is stored for the token now, 0 if it does not hold
--@clock
local deadline = redis.call('ZSCORE', KEYS[1], ARGV[2] .. '|' .. ARGV[1])
if not deadline or tonumber(deadline) <= now then return 0 end
local fence, mine = tonumber(ARGV[3]), tonumber(redis.call('HGET', KEYS[2], ARGV[1]) or 0)
if mine == fence then return fence end
fence = math.max(fence, tonumber(redis.call('HGET', KEYS[2], 'f') or 0) + 1)
redis.call('HSET', KEYS[2], 'f', fence, ARGV[1], fence)
redis.call('PEXPIRE', KEYS[2], math.max(@RETENTION@, redis.call('PTTL', KEYS[1])))
return fence
