package redlock

import "github.com/distlock/distlock-go/redis/internal/server"

// An attemptSeries makes the attempt IDs of one acquire, and then those
// of the hold that the acquire wins. Their upper bits are the same, which shows that the votes
// belong together. A series has one user at a time: the acquire until it has won, and then
// the hold, which asks for votes that it lacks.
type attemptSeries struct {
	redlock *RedLock
	base    uint64 // the upper bits of its attempt IDs
	count   uint64 // the lower bits of the last attempt ID
}

const seriesBits = 12

// attempt returns the next attempt at one server.
func (s *attemptSeries) attempt(sc *server.Claimer) server.Attempt {
	s.count++
	if s.count == 1<<seriesBits {
		s.base = s.redlock.seq.Add(1) << seriesBits
		s.count = 1
	}
	return sc.NumberedAttempt(s.base | s.count)
}
