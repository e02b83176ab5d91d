-- Sets the TTL of a set of holders, so that it ends by itself when all of them have died.
local function expire(key, ms) redis.call('PEXPIRE', key, ms) end
