-- Returns the holder and the waiters of a lock. It changes nothing.
-- KEYS   1 state  2 queue  3 token  4 waiters
-- ARGV   1 most waiters to return
-- reply  {now, limit, holders, waiters}: holders as {attempt ID, token, ms to the end
--        of the lease}..., waiters as record, ticket, ...
--@clock
local holder, holders = redis.call('GET', KEYS[1]), {}
if holder then
  holders[1] = {holder, tonumber(redis.call('GET', KEYS[3]) or 0), redis.call('PTTL', KEYS[1])}
end
return {now, 1, holders, redis.call('ZRANGE', KEYS[2], 0, ARGV[1] - 1, 'WITHSCORES')}
