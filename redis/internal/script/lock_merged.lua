-- Executes several releases and acquires of locks in one call. Calling a script costs the
-- server as much as one release or acquire, and each command in a script costs half a
-- microsecond. So the script reads many keys at once where it can. Each part does what its
-- own script does, and succeeds or fails independently; if a lock has waiters or another
-- holder, that script does the work. A part that fails is sent again separately, to get its
-- error.
-- KEYS   states and queues of the releases; states, queues, tokens and waiters of
--        the acquires; tokens and waiters of the releases
-- ARGV   1 last server time, in ms, at which to execute the acquires
--        2 number of releases  3 of acquires that only try  4 of those that queue
--        and do not listen; the others queue and listen
--        then the attempt ID of each
-- reply  the time in µs: it is the token of all acquires, and all releases held
--        {time, part, reply...}: the same, except for these parts, whose replies
--        are those of their own scripts; null: the part failed
--@clock
local keys, args = KEYS, ARGV
local releases, tries, unsubscribed = tonumber(args[2]), tonumber(args[3]), tonumber(args[4])
local acquires = #keys / 4 - releases
local reply
local function except(part, ok, result)
  reply[#reply + 1] = part
  reply[#reply + 1] = ok and result
end
local function release(KEYS, ARGV)
--@lock_release
end
local function acquire(KEYS, ARGV)
--@lock_take
end
-- What the first lines have read is true until the first write; the same release may
-- be here twice. So the releases of locks without waiters come first.
local function releaseAll()
  local queues = redis.call('EXISTS', unpack(keys, releases + 1, 2 * releases))
  local holders = redis.call('MGET', unpack(keys, 1, releases))
  local held, withWaiters = {}, {}
  for i = 1, releases do
    if queues > 0 and redis.call('EXISTS', keys[releases + i]) == 1 then
      withWaiters[#withWaiters + 1] = i
    elseif holders[i] == args[4 + i] then
      held[#held + 1] = keys[i]
    else
      except(i, true, 0)
    end
  end
  if held[1] then redis.call('DEL', unpack(held)) end
  local rest = 2 * releases + 4 * acquires
  for _, i in ipairs(withWaiters) do
    local ok, result = pcall(release, {keys[i], keys[releases + i], keys[rest + i], keys[rest + releases + i]}, {args[4 + i]})
    if result ~= 1 then except(i, ok, result) end
  end
end
-- NX also fails if an earlier acquire in this call has just taken the lock.
local function acquireAll()
  local s, q, f = 2 * releases, 2 * releases + acquires, 2 * releases + 2 * acquires
  local queues = redis.call('EXISTS', unpack(keys, q + 1, q + acquires))
  local last = redis.call('MGET', unpack(keys, f + 1, f + acquires))
  local token = string.format('%.0f', clock)
  for i = 1, acquires do
    local attemptID = args[4 + releases + i]
    if (not last[i] or last[i] - clock < 0) and (queues == 0 or redis.call('EXISTS', keys[q + i]) == 0)
        and redis.call('SET', keys[s + i], attemptID, 'NX', 'PX', '@LEASE@') then
      redis.call('SET', keys[f + i], token, 'PX', '@RETENTION@')
    else
      local ticket, record = i > tries and '0' or '', attemptID .. '|w|1|' .. (i > tries + unsubscribed and '1' or '0')
      except(releases + i, pcall(acquire, {keys[s + i], keys[q + i], keys[f + i], keys[f + acquires + i]}, {attemptID, '', ticket, record}))
    end
  end
end
-- Executes the count parts of one kind that follow the part numbered after. If that fails,
-- each of them has failed.
local function each(after, count, all)
  local before = #reply
  if count == 0 or pcall(all) then return end
  while #reply > before do reply[#reply] = nil end
  for i = 1, count do except(after + i, false) end
end
reply = {clock}
--@quarantine
local left = acquires > 0 and @QUARANTINE_LEFT@ or 0
each(0, releases, releaseAll)
if now <= tonumber(args[1]) and left == 0 then
  each(releases, acquires, acquireAll)
else
  for i = 1, acquires do except(releases + i, true, {left > 0 and -2 or -1, left, now}) end
end
return #reply == 1 and clock or reply
