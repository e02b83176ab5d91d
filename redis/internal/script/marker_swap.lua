-- Replaces the failover marker, unless the marker or the server has changed. The marker has no
-- expiry: each new one pauses the grants.
-- KEYS   1 marker
-- ARGV   1 run_id  2 old marker or ''  3 new marker
-- reply  1
local sameServer = string.find(redis.call('INFO', 'server'), 'run_id:' .. ARGV[1], 1, true)
if sameServer and (redis.call('GET', KEYS[1]) or '') == ARGV[2] then
  redis.call('SET', KEYS[1], ARGV[3])
end
return 1
