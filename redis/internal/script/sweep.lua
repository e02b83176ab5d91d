-- Removes a guard whose holders have died; see guarded.lua.
-- KEYS   1 the guard  2 a scratch key, for expiry_clock
-- reply  1 if it was removed, 0 if there is no such guard, -1 if a hold still lasts
--@clock
local text = redis.pcall('GET', KEYS[1])
if type(text) == 'table' then
  if redis.call('ZCOUNT', KEYS[1], string.format('(%.0f', now), '+inf') > 0 then return -1 end
else
  local deadline = string.match(text or '', '^%S+ (%d+)$')
  if not deadline then return 0 end
  if tonumber(deadline) > now then return -1 end
end
return redis.call('DEL', KEYS[1])
