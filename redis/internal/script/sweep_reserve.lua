-- Adds guards to the index of exported holds, and reserves some whose time has ended. A reservation postpones
-- the entry, so the entry is reserved again if the caller dies or the reply is lost.
-- ZREM comes first: a server without memory refuses only the first write of a script.
-- KEYS   1 the index: guards, by the time at which to look at them  2 a scratch key, for expiry_clock
-- ARGV   1 most guards to reserve  2 ms for which a reservation lasts
--        then for each new guard its key, and the ms until its hold ends
-- reply  {end of the reservation, ms until the next entry is due or -1, {reserved guards}}
if #ARGV == 2 and redis.call('EXISTS', KEYS[1]) == 0 then return {0, -1, {}} end
--@clock
redis.call('ZREM', KEYS[1], '')
for i = 3, #ARGV, 2 do redis.call('ZADD', KEYS[1], now + ARGV[i + 1], ARGV[i]) end
local reservedUntil = now + ARGV[2]
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', now, 'LIMIT', 0, ARGV[1])
for _, guard in ipairs(due) do redis.call('ZADD', KEYS[1], reservedUntil, guard) end
local first = redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')[2]
return {reservedUntil, first and math.max(first - now, 0) or -1, due}
