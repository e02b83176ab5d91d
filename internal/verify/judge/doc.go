// Package judge detects, in memory that several processes share, whether a handle reported holding
// a lock that it did not have. The package knows nothing of locks: each actor (a goroutine
// of one process) reports when it enters a critical section, and what its handle says.
//
// It checks two properties:
//
//   - Exclusion: two conflicting actors are never inside together with handles that both
//     report holding the lock.
//   - Fencing: the token of each hold is greater than any seen before.
//
// An actor that finds a conflict on entering opens a [Case] for all actors inside. Each of
// them, when it next polls, answers whether its handle reports holding. If all do, the case
// is a violation. Every case gets a verdict, provided that no actor is killed while
// [Arena.Awaits] reports that its answer is needed.
//
// The memory is a mapped file that outlives the processes, so what a process wrote before
// it was killed is kept.
package judge
