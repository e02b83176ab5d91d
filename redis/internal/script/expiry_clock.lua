-- Sets at as TIME would, to the millisecond, where a script may not call TIME. The time is a key's
-- expiry less its TTL. Each script decides anew, so the client has no setting to learn or to forget.
--
-- If none of the first keys has a TTL, a declared key that does not exist is the scratch key: it is
-- set and deleted again, which no other client can see. A scratch key of its own would always be
-- missing, and a hash slot that is being moved refuses a script with a missing key, also a renewal.
--
-- A server without memory refuses SET only as the first write of a script. So DEL comes first,
-- unless the script would create a hold: such a server must go on refusing those.
local ms, scratch
for i, key in ipairs(KEYS) do
  local expiry = redis.pcall('PEXPIRETIME', key)
  if type(expiry) ~= 'number' then break end
  if expiry > 0 then
    ms = expiry - redis.call('PTTL', key)
    break
  end
  if expiry == -2 then scratch = key end
  if scratch and i >= 4 then break end
end
if scratch and not ms then
  if not @ACQUIRES@ then redis.call('DEL', scratch) end
  redis.call('SET', scratch, '', 'PX', 1000)
  ms = redis.call('PEXPIRETIME', scratch) - 1000
  redis.call('DEL', scratch)
end
-- Without either command, the script fails with the error of TIME.
at = ms and {0, ms * 1000} or redis.call('TIME')
