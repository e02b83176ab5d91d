// Package defaultlog writes to [slog.Default] what no caller will ever see, for a provider that has no
// observer. A healthy program logs nothing, and a problem that lasts is repeated rarely.
package defaultlog

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"
)

const (
	// repeatInterval is the time between two lines about a problem that lasts.
	repeatInterval = 15 * time.Minute

	// burst is how many lines a problem gets before repeatInterval applies.
	burst = 3

	// warningsPerMinute limits one warning for all names together: a short outage makes every job miss a run.
	warningsPerMinute = 10
)

// Key is the key under which an engine shares its *Log with package core.
type Key struct{}

// A Log is the log of one provider. It is safe for concurrent use. A nil Log writes nothing; a provider
// with an observer has such a Log.
type Log struct {
	backend string

	mu       sync.Mutex
	problems map[topic]*problem
	pruneAt  int // the number of problems at which the old ones are forgotten

	minute   time.Time      // when the counting of warnings began
	warnings map[string]int // the lines since then, by message
}

// A topic identifies a problem. The name is empty if the problem is that of the whole backend.
type topic struct{ message, name string }

// A problem limits the lines of one topic, by a token bucket.
type problem struct {
	lastLine   time.Time // when the last line was written
	refilled   time.Time // when a whole burst is allowed again
	suppressed int       // occurrences without a line since lastLine
	unresolved bool      // no recovery has been logged since lastLine
}

// New returns the log of a provider of that backend.
func New(backend string) *Log { return &Log{backend: backend} }

// Problem logs one occurrence of a problem of the lock or job with that name, unless the problem has had
// too many lines. The next line then has the number of suppressed occurrences. args are those of [slog.Log].
func (l *Log) Problem(ctx context.Context, level slog.Level, message, name string, args ...any) {
	if l == nil {
		return
	}
	l.mu.Lock()
	suppressed, allowed := l.problem(topic{message, name}).allowLine()
	lines := 0
	if allowed && level < slog.LevelError {
		lines = l.countWarning(message)
	}
	l.mu.Unlock()
	if !allowed || lines > warningsPerMinute {
		return
	}
	if lines == warningsPerMinute {
		args = append(args, "note", "further names are left out for up to a minute")
	}
	if suppressed > 0 {
		args = append(args, "suppressed", suppressed)
	}
	l.write(ctx, level, message, name, args...)
}

// countWarning counts a line, and returns how many of this minute have its message. The caller holds l.mu.
func (l *Log) countWarning(message string) int {
	if time.Since(l.minute) >= time.Minute {
		l.minute = time.Now()
		l.warnings = make(map[string]int)
	}
	l.warnings[message]++
	return l.warnings[message]
}

// Resolved logs message if the problem with the message of has had a line since it was last resolved.
func (l *Log) Resolved(ctx context.Context, of, message, name string) {
	if l.resolve(topic{of, name}) {
		l.write(ctx, slog.LevelInfo, message, name)
	}
}

// backendProblem logs a problem that many calls may have at once. It writes at most one line in each
// repeatInterval until the problem is resolved.
func (l *Log) backendProblem(level slog.Level, message, name string, args ...any) {
	l.mu.Lock()
	p := l.problem(topic{message: message})
	allowed := !p.unresolved || time.Since(p.lastLine) >= repeatInterval
	if allowed {
		_, allowed = p.allowLine()
	}
	l.mu.Unlock()
	if allowed {
		l.write(context.Background(), level, message, name, args...)
	}
}

// resolve marks a problem as resolved, and reports whether it was unresolved.
func (l *Log) resolve(t topic) bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.problems[t]
	if p == nil || !p.unresolved {
		return false
	}
	p.unresolved = false
	return true
}

// problem returns the state of a topic. The caller holds l.mu.
//
// A program may have a job for each customer. So beyond 1,024 problems, those that no longer limit a
// line are forgotten, which only costs the line about their recovery.
func (l *Log) problem(t topic) *problem {
	if p := l.problems[t]; p != nil {
		return p
	}
	if l.problems == nil {
		l.problems = make(map[topic]*problem)
	}
	if len(l.problems) >= l.pruneAt {
		maps.DeleteFunc(l.problems, func(_ topic, p *problem) bool { return time.Now().After(p.refilled) })
		l.pruneAt = max(1024, 2*len(l.problems))
	}
	l.problems[t] = new(problem)
	return l.problems[t]
}

// allowLine counts an occurrence. It returns whether that gets a line, and how many before it have had none.
func (p *problem) allowLine() (suppressed int, allowed bool) {
	now := time.Now()
	used := max(p.refilled.Sub(now), 0)
	if used > (burst-1)*repeatInterval {
		p.suppressed++
		return 0, false
	}
	suppressed = p.suppressed
	*p = problem{lastLine: now, refilled: now.Add(used + repeatInterval), unresolved: true}
	return suppressed, true
}

// write ignores a panic of the program's handler, as the engine ignores that of an observer.
func (l *Log) write(ctx context.Context, level slog.Level, message, name string, args ...any) {
	defer func() { _ = recover() }()
	var subject []any
	if l.backend != "" {
		subject = append(subject, "backend", l.backend)
	}
	if name != "" {
		subject = append(subject, "name", name)
	}
	slog.Log(ctx, level, "distlock: "+message, append(subject, args...)...) //nolint:forbidigo // This is the library's log.
}
