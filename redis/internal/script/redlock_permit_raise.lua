-- Writes a fencing token back to a server that has given its vote to the holder.
-- Others hold at the same time, so the server may have generated or stored that token for
-- another holder: then this one gets a greater token instead.
-- KEYS   1 state  2 register
-- ARGV   1 attempt ID  2 mode  3 token
-- reply  the token that is stored for the attempt now, 0 if it does not hold
--@clock
local permit = redis.call('HGET', KEYS[2], ARGV[1])
local deadline = permit and redis.call('ZSCORE', KEYS[1], permit)
if not deadline or tonumber(deadline) <= now then return 0 end
local token, mine = tonumber(ARGV[3]), tonumber(redis.call('HGET', KEYS[2], '#' .. ARGV[1]) or 0)
if mine == token then return token end
token = math.max(token, tonumber(redis.call('HGET', KEYS[2], 'f') or 0) + 1)
redis.call('HSET', KEYS[2], 'f', token, '#' .. ARGV[1], token)
redis.call('PEXPIRE', KEYS[2], @RETENTION@)
return token
