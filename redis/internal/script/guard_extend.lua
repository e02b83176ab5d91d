-- Renews only the guard of a lock, while the move of a hash slot keeps it apart from the state. A guard
-- that is gone is not created again, so a late request cannot bring back a hold that has ended.
-- PEXPIRE lets a server without memory accept the SET, and gives expiry_clock a key to read.
-- KEYS   1 the guard
-- ARGV   1 attempt ID  2 lease, in ms
-- reply  {1}, or {0} if the guard was not renewed
local text = redis.call('GET', KEYS[1]) or ''
if string.match(text, '^%S+') ~= ARGV[1] then return {0} end
redis.call('PEXPIRE', KEYS[1], ARGV[2])
local known, deadline = pcall(function()
--@clock
  return now + ARGV[2]
end)
-- The guard must lose its TTL again, also if the clock could not be read.
redis.call('SET', KEYS[1], known and string.format('%s %.0f', ARGV[1], deadline) or text)
return {known and 1 or 0}
