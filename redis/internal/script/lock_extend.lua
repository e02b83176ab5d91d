-- Renews locks. A lock that is gone is not created again. A server that is out of memory
-- still accepts PEXPIRE. If a key has another type, the lock is lost. Any other error says
-- nothing about the lock, so the script fails with that error.
-- KEYS   the states
-- ARGV   their attempt IDs
-- reply  per lock 1, or 0 if the attempt does not hold it
local reply = {}
for i = 1, #KEYS do
  reply[i] = 0
  local holder = redis.pcall('GET', KEYS[i])
  if type(holder) == 'table' and string.sub(holder.err, 1, 9) ~= 'WRONGTYPE' then
    redis.call('GET', KEYS[i])
  end
  if holder == ARGV[i] then reply[i] = redis.call('PEXPIRE', KEYS[i], @LEASE@) end
end
return reply
