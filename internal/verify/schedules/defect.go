package schedules

import "strings"

// A Defect is a mistake that is planted in the backend, to show that it is
// noticed.
type Defect string

// The defects. The names say what the backend does wrong.
const (
	None                Defect = ""
	ReleaseUnchecked    Defect = "a release frees whoever holds"
	ValidityFromTheEnd  Defect = "the lease is counted from the reply"
	LongerThanTheServer Defect = "the client believes in a longer lease than the server's"
	FastServerClock     Defect = "the server's clock runs faster than the margin allows"
	NoCleanup           Defect = "what a failed acquire may have taken is not released"
	TokenRepeated       Defect = "a token is given twice"
	TokenReset          Defect = "a restart without data forgets the tokens"
	OneTooMany          Defect = "one holder too many is let in"
	NeverRaised         Defect = "a waiter with a smaller limit blocks those with a larger one"
	RenewalUnchecked    Defect = "the client treats every reply to a renewal as success"
	NoQuarantine        Defect = "a server that has lost its data grants at once"
	NoBackstop          Defect = "a waiter relies on being notified"
	SwapUnchecked       Defect = "a swap does not check whether the record has changed"
	ClockUnseen         Defect = "a process begins just when the clock was set ahead"
	SkewExceeded        Defect = "the clocks differ by more than the store says"
	RouterFarBehind     Defect = "a clock of a metered store is more than five minutes behind"
	WaiterTrustsClock   Defect = "the try before a wait trusts the store's clock"
	TimersDropped       Defect = "only a process that watches a whole lease sees it expire"
	UncheckedResource   Defect = "the resource accepts every token"
	FailedCommitCounts  Defect = "a returned row counts as a grant, although the commit fails"
	ImportKeepsLease    Defect = "a repeated import does not restart the lease that the client counts from it"
	ValueGoesBack       Defect = "a delayed write replaces a later value of the same hold"
	ValueUnchecked      Defect = "a former holder can write the value"
	ValueDropped        Defect = "a write of a value is confirmed and not stored"
	ImportUnchecked     Defect = "an import replaces whoever holds"
	OwnLeaseIgnored     Defect = "a lock with a lease of its own gets that of its provider"
	FixedTimeHalved     Defect = "a hold for a fixed time ends after half of it"
	HandOverKeepsToken  Defect = "a claim that travels with a release gets the token of the released one"
	DoIgnoresLease      Defect = "a failed release fails finished work, although the lease was valid"
	LostHoldForgotten   Defect = "a nested acquire after a loss takes the lock anew"
)

// biasesPlan reports whether the plan of a schedule is changed so that the defect shows
// sooner. The defects that the library once had must show in the ordinary schedules.
func (d Defect) biasesPlan() bool {
	return d != None && d != FailedCommitCounts && d != ImportKeepsLease && d != ValueGoesBack && d != DoIgnoresLease
}

// plant returns a Lua script with the defect, if the defect belongs in that script.
func (d Defect) plant(source string) string {
	var marker, right, wrong string // in the scripts that contain the marker
	switch d {
	case NeverRaised:
		right, wrong = "\n        admitLargerLimits()\n", "\n"
	case ImportKeepsLease:
		marker, right, wrong = "if holder ~= ARGV[5]", "if holder == ARGV[1] then\n  redis.call('PEXPIRE',", "if holder == ARGV[1] then\n  select(1,"
	case ValueGoesBack:
		right, wrong = "if writer == ARGV[1] and", "if false and"
	}
	if right == "" || !strings.Contains(source, marker) {
		return source
	}
	return strings.ReplaceAll(source, right, wrong)
}
