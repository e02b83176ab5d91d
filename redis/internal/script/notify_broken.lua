-- Notifies a process that its hold has been broken. A holder that does not use this
-- protocol has no channel.
local function notifyBroken(attemptID)
  local inst, seq = string.match(attemptID, '^(%x+)|(%w+)$')
  if inst then redis.pcall('PUBLISH', '@CHANNEL@' .. inst, 'L|' .. seq) end
end
