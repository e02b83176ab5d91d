-- Remembers since when a server has had its count of evicted keys, so that a new process need not
-- watch the count for a lease itself. A record that was evicted, or is replaced by a late request,
-- starts again from now, which only delays grants.
-- KEYS   1 the record: "count since"
-- ARGV   1 evicted_keys, as the caller has just read it
-- reply  the ms for which the count has been the same; -1 if the server has never evicted
--@clock
local count, since = string.match(redis.call('GET', KEYS[1]) or '', '^(%d+) (%d+)$')
if not count and ARGV[1] == '0' then return -1 end
if count == ARGV[1] and tonumber(since) <= now then return now - since end
redis.call('SET', KEYS[1], string.format('%s %.0f', ARGV[1], now), 'PX', @VALUE_RETENTION@)
return 0
