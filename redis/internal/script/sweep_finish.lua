-- Removes the entries of guards that are gone from the index; see sweep_reserve.lua. An entry with another
-- time has been added again for a later hold, or reserved by another process, and stays.
-- KEYS   1 the index
-- ARGV   1 end of the reservation  2... guards
-- reply  1
for i = 2, #ARGV do
  if tonumber(redis.call('ZSCORE', KEYS[1], ARGV[i]) or 0) == tonumber(ARGV[1]) then redis.call('ZREM', KEYS[1], ARGV[i]) end
end
return 1
