-- Reads the value of a lock on the master. A replica may have an older value, and a job would
-- then run twice. Proxies and cluster clients may send a GET to a replica, but not a script that
-- can write. If a replica gets the script anyway, it refuses the ZREM, which removes nothing.
-- A master that refuses writes for another reason still has the current value.
-- KEYS   1 value  2 queue
-- reply  the value, or 0 if there is none
local write = redis.pcall('ZREM', KEYS[2], '')
if type(write) == 'table' and string.find(write.err, 'READONLY', 1, true) then
  redis.call('ZREM', KEYS[2], '')
end
if @GUARDED@ then persist(KEYS[1]) end
return redis.call('GET', KEYS[1]) or 0
