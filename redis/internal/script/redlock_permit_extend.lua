-- Renews permits. One that is gone, or whose deadline has passed, is not made again. If
-- a key has another type, the hold is lost. Any other error says nothing of the hold,
-- so the script fails with it.
-- KEYS   a state and its register, for each hold
-- ARGV   per hold its mode|inst|seq
-- reply  per hold 1, or 0 if it does not hold
--@clock
local reply = {}
local function read(...)
  local got = redis.pcall(...)
  if type(got) ~= 'table' or string.sub(got.err, 1, 9) == 'WRONGTYPE' then return got end
  return redis.call(...)
end
for i = 1, #ARGV do
  reply[i] = 0
  local state, register, attemptID = KEYS[2 * i - 1], KEYS[2 * i], string.sub(ARGV[i], 3)
  local permit = read('HGET', register, attemptID)
  local deadline = type(permit) == 'string' and read('ZSCORE', state, permit)
  if (tonumber(deadline) or 0) > now and redis.call('HGET', register, 's' .. permit) == attemptID then
    redis.call('PEXPIRE', state, math.max(redis.call('PTTL', state), @LEASE@ + 1000))
    redis.call('ZADD', state, 'XX', now + @LEASE@, permit)
    if @GUARDED@ then mirror(state, permit, now + @LEASE@) end
    redis.call('PEXPIRE', register, @RETENTION@)
    reply[i] = 1
  end
end
return reply
