-- One step of a round that reads or writes the value of a lock; see redlock/value.go.
-- KEYS   1 state  2 token  3 value
-- ARGV   1 attempt ID of the holder that writes, or '' to read
--        2 'read', 'promise' or 'accept'  3 and 4 the ballot: epoch and number
--        to accept: 5 token of the value  6 text
-- reply  {1 done, 0 a later ballot is promised, -1 the attempt does not hold the lock;
--         epoch, number: of the last ballot that is promised;
--         epoch, number, token, text: of the last ballot that was accepted, and its value;
--         1 if nothing can have been forgotten since;
--         epoch, number: of the last ballot that had asked for a promise, before this step}
-- The value is 'v', the promised and the accepted ballot, the run of the server, the token
-- and the text.
local lastToken = redis.call('GET', KEYS[2]) or '0'
local value = redis.call('GET', KEYS[3])
local info = redis.pcall('INFO', 'server')
local run = type(info) == 'string' and string.match(info, 'run_id:(%x+)') or '0'
local pe, pn, ae, an, written, token, at = string.match(value or '', '^v(%d+) (%d+) (%d+) (%d+) (%x+) (%d+) ()')
local known = written == run and 1 or 0
local text = at and string.sub(value, at) or ''
if not at then pe, pn, ae, an, token = '0', '0', '0', '0', '0' end
local be, bn = pe, pn
-- A fencing token is a promise too: no hold before that one writes here any more.
if tonumber(lastToken) > tonumber(pe) then pe, pn = lastToken, '0' end
local epoch, number = ARGV[3], ARGV[4]
local ahead = tonumber(epoch) - tonumber(pe)
if ahead == 0 then ahead = tonumber(number) - tonumber(pn) end
local function reply(done)
  -- A server that evicted a promise could give it twice, and a late reader would undo a write.
  if @GUARDED@ then persist(KEYS[3]) end
  return {done, pe, pn, ae, an, token, text, known, be, bn}
end
-- A server that is out of memory refuses only the first write of a script, and never PEXPIRE. A holder
-- must be able to record that its job is done, and a reader to complete that write.
local function write(ms)
  redis.call('PEXPIRE', KEYS[3], ms)
  redis.call('SET', KEYS[3], table.concat({'v' .. pe, pn, ae, an, run, token, text}, ' '), 'PX', ms)
end
if ARGV[2] == 'read' then return reply(1) end
if ARGV[1] ~= '' and redis.call('GET', KEYS[1]) ~= ARGV[1] then return reply(-1) end
if ARGV[2] == 'promise' then
  if ahead <= 0 then return reply(0) end
  pe, pn = epoch, number
  if known == 0 then run = written or 'f' end -- It may still lack a value.
  write(ae == '0' and '@RETENTION@' or '@VALUE_RETENTION@')
  if ARGV[1] ~= '' and tonumber(lastToken) < tonumber(epoch) then
    redis.call('SET', KEYS[2], epoch, 'PX', '@RETENTION@')
  end
  return reply(1)
end
if ahead < 0 then return reply(0) end
pe, pn, ae, an, token, text, known = epoch, number, epoch, number, ARGV[5], ARGV[6], 1
write('@VALUE_RETENTION@')
return reply(1)
