-- Removes a guard, or a set of holders without a TTL, whose holders have died; see guarded.lua.
-- KEYS   1 the guard or the set
-- ARGV   1 '1' for a guard
-- reply  1 if it was removed, else 0
--@clock
if redis.call('PTTL', KEYS[1]) ~= -1 then return 0 end
if ARGV[1] == '1' then
  local deadline = string.match(redis.call('GET', KEYS[1]), '^%S+ (%d+)$')
  if not deadline or tonumber(deadline) > now then return 0 end
elseif redis.call('ZCOUNT', KEYS[1], '(' .. string.format('%.0f', now), '+inf') > 0 then
  return 0
end
return redis.call('DEL', KEYS[1])
