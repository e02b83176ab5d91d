-- Lets a server that is out of memory grant an internal lock, under which a job records the end of
-- its run. Such a server refuses only the first write of a script, and never DEL. Each job has a
-- fixed number of these locks, and the lock that starts a run is still refused.
-- Needs a state KEYS[1] that does not exist, so that DEL changes nothing.
if string.find(KEYS[1], '{\0distlock\0', 1, true) then redis.call('DEL', KEYS[1]) end
