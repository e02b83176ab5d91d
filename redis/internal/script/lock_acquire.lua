-- Takes a lock, or gives its caller a place in the queue. One attempt, whatever
-- its number of deliveries: an attempt that holds the lock already is granted again.
-- KEYS   1 state (string)  2 queue  3 token (string)  4 waiters
-- ARGV   1 attempt ID inst|seq  2 last server time, in ms, at which to execute this
--        3 '' to try, else the ticket to queue with, '0' for a new one  4 record
-- reply  the token alone, which is also the time in µs: granted
--        {1, token, now}  granted
--        {0, ms to the end of the lease, now, ticket, rank, holder, its token}  held;
--         -2 and '' if nobody holds it, but others are first in the queue
--        {-1, 0, now}  too late: nothing was done
--        {-2, ms, now}  the server grants nothing yet, for so long: nothing was done
-- The first lines avoid conversions and tables, because the server serves nobody
-- else during the script.
--@clock
if now > tonumber(ARGV[2]) then return {-1, 0, now} end
--@quarantine
if @QUARANTINE_LEFT@ > 0 then return {-2, @QUARANTINE_LEFT@, now} end
--@lock_take
