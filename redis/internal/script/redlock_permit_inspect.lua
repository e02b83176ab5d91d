-- Returns the holders of the permits and the waiters. It changes nothing.
-- KEYS   1 state  2 queue  3 register  4 waiters
-- ARGV   1 most holders, and most waiters, to report
-- reply  {now, limit, holders, waiters}: holders as {mode|attemptID, token, ms to its
--        deadline}..., waiters as record, ticket, ...
--@clock
local holders = {}
local alive = redis.call('ZRANGEBYSCORE', KEYS[1], '(' .. string.format('%.0f', now), '+inf', 'WITHSCORES', 'LIMIT', 0, ARGV[1])
for i = 1, #alive, 2 do
  local attemptID = redis.call('HGET', KEYS[3], 's' .. alive[i]) or ''
  holders[#holders + 1] = {'r|' .. attemptID, tonumber(redis.call('HGET', KEYS[3], '#' .. attemptID) or 0), alive[i + 1] - now}
end
return {now, tonumber(redis.call('HGET', KEYS[3], 'l') or 0), holders,
  redis.call('ZRANGE', KEYS[2], 0, ARGV[1] - 1, 'WITHSCORES')}
