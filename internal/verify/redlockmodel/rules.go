package redlockmodel

// Rules turns the rules of the protocol on or off. The zero value has none of them; see
// [All].
type Rules struct {
	// Majority: a lock is held with the votes of more than half of all servers.
	// Without it, one vote is enough.
	Majority bool

	// OfAll: an extension needs a majority of all servers. Without it, half of
	// those that gave their vote is enough, rounded up.
	OfAll bool

	// Cancel: a client that gives up, or whose hold has ended, releases every vote that it may
	// have got, whether or not it knows of the vote.
	Cancel bool

	// EveryRequest: the cancellation of an attempt is repeated until every request of the
	// attempt has finished. Without it, only until the first request has, though a server may
	// have been sent two.
	EveryRequest bool

	// AttemptCheck: a release deletes only the vote of its own attempt.
	AttemptCheck bool

	// FreshAttemptID: after a release was sent, the next attempt has another ID,
	// so a late release cannot take the new vote.
	FreshAttemptID bool

	// Guard: a server that restarts empty does not vote until every lease that it
	// may have forgotten has ended.
	Guard bool

	// GuardRestored: nor does a server that restarts from an old snapshot, in which it
	// finds its guard but not its last votes.
	GuardRestored bool

	// GuardRefill: nor does such a server give a holder a vote that the holder lacks.
	GuardRefill bool

	// RefillCheck: an extension takes a vote that the holder lacks only if nobody else has it.
	RefillCheck bool

	// FromBefore: the validity counts from before the request was sent. Without
	// it, from when the votes were counted.
	FromBefore bool

	// ExtendedFromBefore: the same for an extension.
	ExtendedFromBefore bool

	// Margin: a client considers a lease expired one tick before the server does. This is needed
	// if the client's clock may be slow by a tick; see [Model.Drift].
	Margin bool

	// WriteBack: a fencing token on which a majority does not agree is written to a majority
	// before it is used. Without it, the greatest token in the replies is used directly.
	WriteBack bool
}

// All returns the rules of the real protocol.
func All() Rules {
	return Rules{
		Majority: true, OfAll: true, Cancel: true, EveryRequest: true, AttemptCheck: true, FreshAttemptID: true, Guard: true,
		GuardRestored: true, GuardRefill: true, RefillCheck: true,
		FromBefore: true, ExtendedFromBefore: true, Margin: true,
		WriteBack: true,
	}
}

// A Model is an instance of the protocol to search.
type Model struct {
	Rules Rules

	Acquires [clients]int // of each client, 1 or 2
	Lease    int          // ticks, up to 3
	Extends  bool         // each hold may be extended once, and votes that are missing asked for again
	Repeats  bool         // one server may be asked twice for the vote of an attempt
	Restarts int          // total server restarts, up to 3
	Drift    bool         // a client's clock may miss one tick of each validity
	Tokens   bool         // model the register of fencing tokens
}
