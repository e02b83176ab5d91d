-- Does the work of lock_acquire, with its KEYS and ARGV, for a request that is in
-- time. Needs clock and now.
if redis.call('EXISTS', KEYS[1], KEYS[2]) == 0 then
--@lock_admit_internal
  local last = redis.call('GET', KEYS[3])
  if not last or tonumber(last) < clock then
    redis.call('SET', KEYS[1], ARGV[1], 'PX', '@LEASE@')
    redis.call('SET', KEYS[3], clock, 'PX', '@RETENTION@')
    return clock
  end
  redis.call('SET', KEYS[1], ARGV[1], 'PX', '@LEASE@')
  redis.call('SET', KEYS[3], last + 1, 'PX', '@RETENTION@')
  return {1, last + 1, now}
end
--@lock_queue
local holder = redis.call('GET', KEYS[1])
if not holder then
  promote()
  holder = redis.call('GET', KEYS[1])
end
if holder == ARGV[1] then
  redis.call('PEXPIRE', KEYS[1], @LEASE@)
  redis.call('PEXPIRE', KEYS[3], @RETENTION@)
  return {1, tonumber(redis.call('GET', KEYS[3]) or nextToken()), now}
end
if not holder and redis.call('EXISTS', KEYS[2]) == 0 then
  redis.call('SET', KEYS[1], ARGV[1], 'PX', @LEASE@)
  return {1, nextToken(), now}
end
local ticket, rank = enqueue(ARGV[4], ARGV[3])
return {0, redis.call('PTTL', KEYS[1]), now, ticket, rank, holder or '', tonumber(redis.call('GET', KEYS[3]) or 0)}
