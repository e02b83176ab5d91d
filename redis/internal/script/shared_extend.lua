-- Renews permits, readers and writers. One that is gone, or whose deadline has
-- passed, is not made again: another may have been admitted in its place. A server
-- without memory refuses ZADD unless the script has written before. So PEXPIRE, which
-- it never refuses, comes first: the new deadline takes no memory. After the first
-- write, the time to live of a key matters only for holders that nobody renews, and
-- is seldom set: it is never shorter than two leases here, and never made shorter. If
-- a key has another type, the hold is lost. Any other error says nothing of the hold,
-- so the script fails with it.
-- KEYS   a state and its register, for each hold
-- ARGV   per hold its member mode|inst|seq
-- reply  per hold 1, or 0 if it does not hold
--@clock
local reply, written = {}, false
for i = 1, #KEYS / 2 do
  reply[i] = 0
  local state = KEYS[2 * i - 1]
  local deadline = redis.pcall('ZSCORE', state, ARGV[i])
  if type(deadline) == 'table' and string.sub(deadline.err, 1, 9) ~= 'WRONGTYPE' then
    redis.call('ZSCORE', state, ARGV[i])
  end
  if (tonumber(deadline) or 0) > now then
    local left = redis.call('PTTL', state)
    if left < @LEASE@ * 2 or not written then
      redis.call('PEXPIRE', state, math.max(left, @LEASE@ * 4))
      redis.call('PEXPIRE', KEYS[2 * i], math.max(left, @LEASE@ * 4, @RETENTION@))
      written = true
    end
    redis.call('ZADD', state, 'XX', now + @LEASE@, ARGV[i])
    if @GUARDED@ then mirror(state, ARGV[i], now + @LEASE@) end
    reply[i] = 1
  end
end
return reply
