-- Reads the failover marker. A service whose proxy may move a connection to another server
-- usually forbids INFO in scripts, and is refused by that.
-- KEYS   1 marker  2 a key that does not exist, for the clock
-- reply  {now, marker or '', INFO}
--@clock
local info = redis.call('INFO', 'server') .. redis.call('INFO', 'replication')
return {now, redis.call('GET', KEYS[1]) or '', info}
