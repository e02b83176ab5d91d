-- Returns for how many more ms the server grants nothing, because it has been up for less
-- than the longest lease and may have forgotten holds that have not expired. That is the
-- provider's lease, or the caller's own if that is longer. The server reports its uptime in whole seconds, up to
-- one too many, and its seconds may be 1 % shorter than a holder's.
local function quarantineLeft()
  local age = string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return math.max(0, math.ceil(math.max(@QUARANTINE@, @LEASE@) * 1.01) + 1000 - age * 1000)
end
