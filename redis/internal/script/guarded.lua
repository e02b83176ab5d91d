-- Runs a script on a server that may evict keys, so that an eviction ends no hold. The
-- volatile policies evict only keys with a TTL, and never during a script.
--
-- A state must keep its TTL, for earlier releases and other programs. So it has a guard, a copy
-- without a TTL: "attemptID deadline" for a lock, and a sorted set for a set of holders. A state that
-- is gone before a deadline in its guard was evicted, and is restored before the script sees it.
-- Afterwards the guard of a lock is made to match it; the scripts of sets call mirror.
--
-- Only a holder whose scripts will remove it again enters a guard: the caller, or a waiter whose
-- process has marked itself in the hash of waiters. If the script fails halfway, a guard may have
-- a hold that has ended, which blocks others until its deadline, and no longer. sweep.lua removes
-- the guards of dead holders.
--
-- The allkeys policies may evict a guard too. Then evicting holds back all grants.
-- KEYS   those of the script, then the state and the guard of each object
-- ARGV   those of the script, then the retention of tokens in ms, the number of objects, and the
--        only value of evicted_keys at which the server may grant, or '' for any
local objects = {unpack(KEYS, #KEYS - 2 * ARGV[#ARGV - 1] + 1)}
local retention = tonumber(ARGV[#ARGV - 2])
local quietCount = ARGV[#ARGV]
local KEYS, ARGV = {unpack(KEYS, 1, #KEYS - #objects)}, {unpack(ARGV, 1, #ARGV - 3)}
local guardOf, guardedAttempts = {}, {}
local existed = {} -- by state: how many of the state and its guard existed before the script
for _, arg in ipairs(ARGV) do
  if string.find(arg, '|', 1, true) then guardedAttempts[arg] = true end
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
-- Lets a waiter that is about to be granted the object enter its guard, if its process is marked.
local function guardWaiter(waiters, inst, seq)
  if string.sub(redis.call('HGET', waiters, inst), 1, 1) == 'g' then guardedAttempts[inst .. '|' .. seq] = true end
end
-- Copies the new deadline of a member of a set to its guard, or its removal if there is none.
local function mirror(state, member, deadline)
  if deadline then redis.call('ZADD', guardOf[state], deadline, member) else redis.call('ZREM', guardOf[state], member) end
end
-- Removes the TTL of a string. A server that refuses the write still serves a read.
local function persist(key)
  if redis.call('PTTL', key) >= 0 then redis.pcall('SET', key, redis.call('GET', key)) end
end
-- In both, DEL comes first: a server without memory refuses only the first write of a script.
local function restoreLock(state, guard)
  local attemptID, deadline = string.match(redis.call('GET', guard) or '', '^(%S+) (%d+)$')
  local left = attemptID and deadline - millis() or 0
  if left <= 0 then return end
  redis.call('DEL', state)
  redis.call('SET', state, attemptID, 'PX', left)
end
local function restoreSet(state, guard)
  local now = millis()
  local live = redis.call('ZRANGEBYSCORE', guard, string.format('(%.0f', now), '+inf', 'WITHSCORES')
  if not live[1] then return end
  redis.call('DEL', state)
  for i = 1, #live, 2 do redis.call('ZADD', state, live[i + 1], live[i]) end
  redis.call('PEXPIRE', state, live[#live] - now + 1000)
end
local function updateLockGuard(state, guard)
  local holder = redis.pcall('GET', state)
  if guardedAttempts[holder] then
    local left = redis.call('PTTL', state)
    redis.call('SET', guard, string.format('%s %.0f', holder, left + millis()))
  elseif not holder and existed[state] == 2 then
    redis.pcall('DEL', guard)
  else
    local attemptID = string.match(redis.call('GET', guard) or '', '^%S+')
    if attemptID and attemptID ~= holder then redis.pcall('DEL', guard) end
  end
end
local function updateSetGuard(_, guard)
  local dead = redis.call('ZRANGEBYSCORE', guard, '-inf', millis(), 'LIMIT', 0, @BOUND@)
  if dead[1] then redis.pcall('ZREM', guard, unpack(dead)) end
end
local restore, updateGuard = restoreSet, updateSetGuard
if @FOR_LOCKS@ then restore, updateGuard = restoreLock, updateLockGuard end
for i = 1, #objects, 2 do
  local state, guard = objects[i], objects[i + 1]
  guardOf[state] = guard
  existed[state] = redis.call('EXISTS', state, guard)
  if existed[state] == 1 and redis.call('EXISTS', state) == 0 then restore(state, guard) end
end
local reply = (function()
--@script
end)()
for i = 1, #objects, 2 do updateGuard(objects[i], objects[i + 1]) end
return reply
