-- The queue, which the lock and shared scripts both use. Needs clock and now.
--@quarantine
-- A record is inst|seq|mode|limit|push. Its score is its ticket, which is the order of
-- service: the server's time in microseconds at its arrival, increased if needed so that
-- tickets grow. The hash of waiters has, for each waiting process, the time until which the
-- process counts as alive, after a g if its scripts are guarded, and before a + if it has said
-- that it is subscribed.
local deadBudget = @DEAD@
local function isAlive(inst)
  local deadline = redis.call('HGET', KEYS[4], inst)
  return deadline and tonumber(string.match(deadline, '%d+')) > now
end
local function isSubscribed(inst)
  return string.sub(redis.call('HGET', KEYS[4], inst) or '', -1) == '+'
end
-- PEXPIRE comes first: a server that is out of memory refuses HSET only as the first write,
-- and waiters must not lose their places because of that. Nor must they lose them to a
-- process with a shorter wait lease, so the TTL of the keys is never reduced.
local function keepAlive(inst, listening)
  local ms = math.max(redis.call('PTTL', KEYS[2]), @WAIT@ * 4)
  redis.call('PEXPIRE', KEYS[2], ms)
  redis.call('HSET', KEYS[4], inst, (@GUARDED@ and 'g' or '') .. now + @WAIT@ .. (listening and '+' or ''))
  redis.call('PEXPIRE', KEYS[4], ms)
end
-- Returns the ticket and the rank of the record, or 0 and -1 if the caller only tries. The
-- first write is the one that a server without memory refuses, so a refusal leaves nothing
-- behind.
local function enqueue(record, ticket)
  if ticket == '' then return 0, -1 end
  local place = redis.call('ZSCORE', KEYS[2], record)
  if not place then
    place = tonumber(ticket)
    if place == 0 then
      local last = redis.call('ZRANGE', KEYS[2], '-1', '-1', 'WITHSCORES')[2]
      place = clock
      if last and tonumber(last) >= place then place = last + 1 end
    end
    redis.call('ZADD', KEYS[2], place, record)
  end
  local inst, push = string.match(record, '^([^|]+).*|(%d)$')
  keepAlive(inst, push == '1')
  return tonumber(place), redis.call('ZRANK', KEYS[2], record)
end
-- Returns how many subscriptions to the process's channel this server has, or nil if
-- the user may not ask.
local function subscriptions(inst)
  return tonumber(redis.pcall('PUBSUB', 'NUMSUB', '@CHANNEL@' .. inst)[2])
end
-- Reports whether a process is certainly dead, and then forgets it: it has no subscription,
-- but had one at its last request. The script checks that before it publishes a grant. The
-- number of receivers that PUBLISH returns would come too late: the grant may by then have
-- reached a process that this server does not count, such as one whose subscription has
-- stayed with the old master, now a replica. So only valid grants are published, and a
-- waiter that receives one may rely on it.
local function isGone(inst)
  if not (@TRUST_NUMSUB@ and isSubscribed(inst) and subscriptions(inst) == 0) then return false end
  redis.call('HDEL', KEYS[4], inst)
  deadBudget = deadBudget - 1
  return true
end
-- One script does a bounded amount of work, so that it does not block other clients. When
-- it stops, it notifies the last waiter in the queue: that waiter's process polls, and the
-- poll script does the next part. If the message is lost, or that waiter is dead too, the
-- next poll of any process continues.
local function continueLater()
  local last = redis.call('ZRANGE', KEYS[2], -1, -1)[1] or ''
  local inst, seq = string.match(last, '^([^|]+)|([^|]+)')
  if inst then redis.pcall('PUBLISH', '@CHANNEL@' .. inst, 'N|' .. seq) end
end
-- Returns the first waiter whose process may be alive, and removes the dead waiters
-- before it, or as many as one script may. Until another script has removed the rest,
-- nobody else can take the object, because the queue is not empty.
local function firstWaiter()
  local many = 1
  while deadBudget > 0 do
    local records = redis.call('ZRANGE', KEYS[2], '0', many == 1 and '0' or math.min(many, deadBudget) - 1)
    for i, record in ipairs(records) do
      local inst, seq, mode, limit = string.match(record, '^([^|]+)|([^|]+)|(%a)|(%d+)|')
      if inst and isAlive(inst) then
        if i > 1 then redis.call('ZREM', KEYS[2], unpack(records, 1, i - 1)) end
        deadBudget = deadBudget - i + 1
        return record, inst, seq, mode, tonumber(limit)
      end
    end
    if not records[1] then return end
    redis.call('ZREM', KEYS[2], unpack(records))
    many, deadBudget = @BOUND@, deadBudget - #records
  end
  continueLater()
end
-- Notifies a waiter of its grant, which is valid. A waiter that misses the message finds
-- the grant by polling. An error of PUBLISH (no permission) must not abort a script that
-- has written.
local function notifyGrant(inst, seq, token)
  redis.pcall('PUBLISH', '@CHANNEL@' .. inst, string.format('G|%s|%.0f|%.0f|@CLAIM@|%s', seq, token, now, KEYS[1]))
end
-- Returns the holder whose deadline is next, and that deadline, if the state is a sorted set.
local function firstHolder()
  return redis.call('ZRANGEBYSCORE', KEYS[1], '(' .. string.format('%.0f', now), '+inf', 'WITHSCORES', 'LIMIT', 0, 1)
end
-- Forgets all processes if nobody waits any more.
local function deleteIfEmpty()
  if redis.call('EXISTS', KEYS[2]) == 0 then redis.call('DEL', KEYS[4]) end
end
