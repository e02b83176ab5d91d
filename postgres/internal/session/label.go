package session

import (
	"strings"

	"github.com/distlock/distlock-go/core"
)

// mixedKinds is the kind of a session that has asked for objects of more than one kind.
const mixedKinds core.Kind = "mixed"

// statementLabel returns the comment that precedes a statement. A key does not reveal the kind
// of its object, but pg_stat_activity shows the last statement of each session. So the comment
// names the kind if the session has asked for only one, and says whether the statement ends a
// wait. Only Inspect and List read it.
func statementLabel(kind core.Kind, st statement) string {
	if st == stmtWaitLock || st == stmtWaitRead || st == stmtWaitWrite {
		return "/* distlock " + string(kind) + ", waited */ "
	}
	return "/* distlock " + string(kind) + " */ "
}

// readLabel parses the comment of statementLabel. Other statements have no kind.
func readLabel(query string) (kind core.Kind, waited bool) {
	label, _, _ := strings.Cut(query, " */")
	label, waited = strings.CutSuffix(label, ", waited")
	for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} {
		if label == "/* distlock "+string(kind) {
			return kind, waited
		}
	}
	return "", waited
}

// kindOf returns the kind of object that o asks for, or "".
func kindOf(o *Op) core.Kind {
	switch {
	case o.action() == OpLock, o.uses(stmtWaitLock):
		return core.KindLock
	case o.PassesTurnstile(), o.uses(stmtWaitRead), o.uses(stmtWaitWrite):
		return core.KindRWLock
	case o.uses(stmtPermits), o.uses(stmtPermitBehindGate):
		return core.KindSemaphore
	}
	return ""
}
