-- Adds guards to the index of exported holds, and claims some whose time has ended. A claim postpones
-- the entry, so the entry is claimed again if the caller dies or the reply is lost.
-- ZREM comes first: a server without memory refuses only the first write of a script.
-- KEYS   1 the index: guards, by the time at which to look at them  2 a scratch key, for expiry_clock
-- ARGV   1 most guards to claim  2 ms for which a claim lasts
--        then for each new guard its key, and the ms until its hold ends
-- reply  {end of the claim, ms until the next entry is due or -1, {claimed guards}}
if #ARGV == 2 and redis.call('EXISTS', KEYS[1]) == 0 then return {0, -1, {}} end
--@clock
redis.call('ZREM', KEYS[1], '')
for i = 3, #ARGV, 2 do redis.call('ZADD', KEYS[1], now + ARGV[i + 1], ARGV[i]) end
local claimEnd = now + ARGV[2]
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', now, 'LIMIT', 0, ARGV[1])
for _, guard in ipairs(due) do redis.call('ZADD', KEYS[1], claimEnd, guard) end
local first = redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')[2]
return {claimEnd, first and math.max(first - now, 0) or -1, due}
