-- Replaces the value of a lock, if the attempt holds it. A value never goes back. After a
-- failover a former holder may be taken for the holder, but a later one has a greater token.
-- And a hold numbers its writes, so a delayed request does not undo a later write. The number
-- has a key of its own, because other releases parse the value strictly. They need not update
-- that key: it only counts for the attempt that it names.
-- KEYS   1 state  2 value: "token text"  3 last write: "attemptID number"
-- ARGV   1 attempt ID  2 its token  3 text  4 number of this write
-- reply  1 if written or already replaced, 0 if the attempt does not hold the lock any more
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
local last = string.match(redis.call('GET', KEYS[2]) or '', '^%d+')
if last and tonumber(last) > tonumber(ARGV[2]) then return 0 end
local writer, number = string.match(redis.call('GET', KEYS[3]) or '', '^(%S+) (%d+)$')
if writer == ARGV[1] and tonumber(number) > tonumber(ARGV[4]) then return 1 end
-- A server that is out of memory refuses only the first write of a script, and never PEXPIRE. A holder
-- must be able to record that its job is done, and adds little more than 1 KiB.
redis.call('PEXPIRE', KEYS[3], @VALUE_RETENTION@)
redis.call('SET', KEYS[2], ARGV[2] .. ' ' .. ARGV[3], 'PX', @VALUE_RETENTION@)
redis.call('SET', KEYS[3], ARGV[1] .. ' ' .. ARGV[4], 'PX', @VALUE_RETENTION@)
if @GUARDED@ then
  persist(KEYS[2])
  persist(KEYS[3])
end
return 1
