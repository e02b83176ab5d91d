--@queue
-- Generates the next fencing token: the clock, or one more than the last token if the
-- clock is behind it. Tokens so go on growing when the register is lost.
local function nextToken()
  local token = clock
  local last = redis.call('GET', KEYS[3])
  if last and tonumber(last) >= token then token = last + 1 end
  redis.call('SET', KEYS[3], token, 'PX', '@RETENTION@')
  return token
end
-- Grants the free lock to the first live waiter, for the time within which it must confirm.
-- While a hash slot migrates, the server aborts a script at its next use of a key that the script has
-- deleted. EXISTS makes that happen before the queue changes, so the repeated script finds the same waiter.
local function promote()
  if @QUARANTINE_LEFT@ > 0 or redis.call('EXISTS', KEYS[1]) == 1 then return end
  while true do
    local record, inst, seq = firstWaiter()
    if not record then break end
    redis.call('ZREM', KEYS[2], record)
    if not isGone(inst) then
      redis.call('SET', KEYS[1], inst .. '|' .. seq, 'PX', '@CLAIM@')
      if @GUARDED@ then guardWaiter(KEYS[4], inst, seq) end
      notifyGrant(inst, seq, nextToken())
      break
    end
  end
  deleteIfEmpty()
end
