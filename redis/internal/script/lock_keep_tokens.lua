-- Extends the TTL of the fencing tokens of locks that are held for long. It never shortens a TTL and
-- creates no key, so a request that comes late or twice, or from a former holder, does no harm.
-- KEYS   the tokens
-- ARGV   1 TTL, in ms
-- reply  1
for _, key in ipairs(KEYS) do
  local left = redis.call('PTTL', key)
  if left >= 0 and left < tonumber(ARGV[1]) then redis.call('PEXPIRE', key, ARGV[1]) end
end
return 1
