// Package redlockmodel is a model checker for a small instance of the RedLock protocol that
// the redis package implements: two clients, three servers, one or two acquires each. It
// searches every behaviour, where tests only sample some.
//
// A state holds what each server has stored, what each client believes, and which messages
// are in flight. In every state any message may arrive next, or the clock may tick. A
// message that never arrives is lost, one that arrives after its sender has given up is
// late, and a client that takes no step has crashed or is paused; so none of these faults
// needs its own rule. A server may restart empty, or from an old snapshot. Replies may be
// lost.
//
// [Rules] are the rules of the protocol. With all of them the search finds no violation;
// without any one of them it finds one, and shows the steps that lead to it. The tests check
// both, so every rule here is needed.
//
// Where redis/internal/redlock implements each rule:
//
//	Majority            RedLock.quorum, ballotReplies.tally
//	OfAll               renewal.decided
//	Cancel              ballot.finish, ballot.handleGrant, peer.cancelAttempt
//	EveryRequest        attemptRequests
//	AttemptCheck        the release, cancel and extend scripts
//	FreshAttemptID      attemptSeries.attempt
//	Guard, GuardRestored, GuardRefill
//	                    redlock_guard.lua, in every script that asks for a vote
//	RefillCheck         majorityHold.refill, which asks like anybody else
//	FromBefore          ballot.claim, vote.from
//	ExtendedFromBefore  vote.renewed
//	Margin              majorityHold.updateExpiry, and the lease clock of core/driver
//	WriteBack           agreeOnToken
//
// A waiter that is promoted in a server's queue is modelled as an acquire that arrives late.
// Acquires of one process that pass a hold on to each other are one client here. A permit of
// a semaphore has a number, and each number is such a lock.
//
// The model leaves out the arbiter's queue and its messages, and the limits of a semaphore,
// which only decide who requests votes and when. Time is counted in ticks, and a lease lasts
// two ticks.
package redlockmodel
