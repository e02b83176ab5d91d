-- Keeps the register of a set of holders, which has their tokens. It must outlast each holder,
-- whose lease may be much longer than that of the caller.
local function keepRegister()
  redis.call('PEXPIRE', KEYS[3], math.max(@RETENTION@, redis.call('PTTL', KEYS[1])))
end
