-- Runs a script on a server that may evict keys, so that an eviction ends no hold. The
-- volatile policies evict only keys with a TTL, and never during a script.
--
-- A lock must keep its TTL, for earlier releases and other programs. So it has a guard: a key
-- without a TTL, "token deadline". A lock that is gone before the deadline of its guard was
-- evicted, and is restored before the script sees it. Afterwards the guard is made to match the
-- lock. Only a holder whose scripts will remove the guard gets one: the caller, or a waiter whose
-- process has marked itself in the hash of waiters. If the script fails halfway, the guard may
-- be that of a hold that has ended, which blocks others until its deadline, and no longer.
--
-- A set of holders has their deadlines, and gets no TTL: see expire. sweep.lua removes the guards
-- and sets of dead holders.
--
-- The allkeys policies may evict a guard too. Then evicting holds back all grants.
-- KEYS   those of the script, then the state and the guard of each lock
-- ARGV   those of the script, then the number of locks, and the only value of evicted_keys at
--        which the server may grant, or '' for any
local locks = {unpack(KEYS, #KEYS - 2 * ARGV[#ARGV - 1] + 1)}
local quietCount = ARGV[#ARGV]
local KEYS, ARGV = {unpack(KEYS, 1, #KEYS - #locks)}, {unpack(ARGV, 1, #ARGV - 2)}
local guardedTokens = {}
for _, arg in ipairs(ARGV) do
  if string.find(arg, '|', 1, true) then guardedTokens[arg] = true end
end
local function millis()
--@clock
  return now
end
-- Returns 0 if the server may grant, else the ms after which to ask again.
local evictingFor
local function evicting()
  if quietCount ~= '' and not evictingFor then
    local stats = redis.pcall('INFO', 'stats')
    evictingFor = type(stats) == 'string' and string.match(stats, 'evicted_keys:(%d+)') == quietCount and 0 or @EVICTING@
  end
  return evictingFor or 0
end
-- Takes the place of expire.lua. A set has a TTL only if an unguarded script has given it one. A
-- user who may not remove that TTL must extend it.
local function expire(key, ms)
  local left = redis.call('PTTL', key)
  if left >= 0 and type(redis.pcall('PERSIST', key)) == 'table' then redis.call('PEXPIRE', key, math.max(left, ms)) end
end
-- Removes the TTL of a string. A server that refuses the write still serves a read.
local function persist(key)
  if redis.call('PTTL', key) >= 0 then redis.pcall('SET', key, redis.call('GET', key)) end
end
for i = 1, #locks, 2 do
  if redis.call('EXISTS', locks[i]) == 0 then
    local token, deadline = string.match(redis.call('GET', locks[i + 1]) or '', '^(%S+) (%d+)$')
    local left = token and deadline - millis() or 0
    if left > 0 then
      redis.call('DEL', locks[i]) -- A server without memory refuses SET only as the first write.
      redis.call('SET', locks[i], token, 'PX', left)
    end
  end
end
local reply = (function()
--@script
end)()
for i = 1, #locks, 2 do
  local holder = redis.pcall('GET', locks[i])
  if guardedTokens[holder] then
    local left = redis.call('PTTL', locks[i])
    redis.call('SET', locks[i + 1], string.format('%s %.0f', holder, left + millis()))
  else
    local token = string.match(redis.call('GET', locks[i + 1]) or '', '^%S+')
    if token and token ~= holder then redis.pcall('DEL', locks[i + 1]) end
  end
end
return reply
