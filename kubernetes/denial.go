package kubernetes

import (
	"maps"
	"sync"
	"time"
)

// denialGrace is how long a denial counts as transient, if the server has allowed the verb before. An API
// server that is starting denies everything until it has loaded the roles and service accounts.
const denialGrace = 30 * time.Second

// A denialLog decides which denials are permanent. A Role may allow a verb for some names only, so the log
// follows each name too.
type denialLog struct {
	mu     sync.Mutex
	byVerb map[string]time.Time // the verbs that the server has allowed before: since when it denies them, or zero
	byName map[access]denials   // only those of the last denialGrace
}

// An access is a verb and the path that it applies to.
type access struct{ verb, path string }

type denials struct{ first, last time.Time }

func newDenialLog() *denialLog {
	return &denialLog{byVerb: make(map[string]time.Time), byName: make(map[access]denials)}
}

func (l *denialLog) noteAllowed(req request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byVerb[req.verb] = time.Time{}
	delete(l.byName, access{req.verb, req.path})
}

// noteDenied records a denial, and reports whether it is permanent.
func (l *denialLog) noteDenied(req request) (permanent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, key := time.Now(), access{req.verb, req.path}
	since, allowedBefore := l.byVerb[req.verb]
	if allowedBefore && since.IsZero() {
		since, l.byVerb[req.verb] = now, now
	}
	if !allowedBefore || now.Sub(since) > denialGrace {
		return true
	}
	maps.DeleteFunc(l.byName, func(_ access, d denials) bool { return now.Sub(d.last) > denialGrace })
	d, known := l.byName[key]
	if d.last = now; !known {
		d.first = now
	}
	l.byName[key] = d
	return now.Sub(d.first) > denialGrace
}
