-- Writes a fencing token back to a server that has given its vote to the holder.
-- KEYS   1 state  2 token
-- ARGV   1 attempt ID  2 mode  3 token
-- reply  the token if it is stored now, 0 if the attempt does not hold the lock
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
if tonumber(redis.call('GET', KEYS[2]) or 0) < tonumber(ARGV[3]) then
  redis.call('PEXPIRE', KEYS[2], @RETENTION@) -- After this write, a server that is out of memory accepts the SET.
  redis.call('SET', KEYS[2], ARGV[3], 'PX', @RETENTION@)
end
return tonumber(ARGV[3])
