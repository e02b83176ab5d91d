package child

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

// A JobError describes the end of a command for the run record.
type JobError struct {
	Ended    error  // the result of the command
	Stderr   string // the end of its standard error, if that is to be stored
	CutShort bool   // a signal or a crash has ended the command, so the error matches distlock.ErrInterrupted
}

// Error returns the exit code, with what it means to a shell.
func (e JobError) Error() string {
	ended, ok := errors.AsType[*exit.Error](e.Ended)
	if !ok || ended.Err != nil {
		return e.Ended.Error()
	}
	meaning := nameOfSignal(syscall.Signal(ended.Code - exit.BySignal(0).Code))
	switch {
	case ended.Code == exit.NotFound:
		meaning = "command not found"
	case ended.Code == exit.CannotRun:
		meaning = "command cannot be run"
	case meaning == "":
		return fmt.Sprintf("exit code %d", ended.Code)
	}
	return fmt.Sprintf("exit code %d (%s)", ended.Code, meaning)
}

func (e JobError) Unwrap() error { return e.Ended }

// Is implements CutShort.
func (e JobError) Is(target error) bool { return e.CutShort && target == distlock.ErrInterrupted }

// ExitCode is what distlock.Job looks for.
func (e JobError) ExitCode() int { return exit.CodeOf(e.Ended) }

// JobOutput is what distlock.Job looks for.
func (e JobError) JobOutput() string { return e.Stderr }

// SignalName returns a name such as "SIGTERM".
func SignalName(sig os.Signal) string {
	return cmp.Or(nameOfSignal(sig.(syscall.Signal)), sig.String())
}

// Identity returns the JobOptions.Command of a command. It leaves out what differs between the starts
// of one crontab line: dates, times, the names of mktemp, and the directory of the program. A line of
// distlock cron has the identity of the same line under distlock run.
func Identity(argv []string) string {
	if len(argv) == 3 && argv[1] == "-c" && strings.HasSuffix(argv[0], "sh") {
		argv = argv[2:]
	}
	words := strings.Fields(strings.Join(argv, " "))
	if len(words) > 0 {
		words[0] = filepath.Base(words[0])
	}
	const (
		days    = `(mon|tue|wed|thu|fri|sat|sun)((s|nes|rs|ur)?day)?`
		months  = `(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(uary|ruary|ch|il|e|y|ust|tember|ober|ember)?( \d\d?\b)?`
		numbers = `\d{4,}([-.:/T ]\d+)*|\d\d?([-.:/]\d+)+|\b\d\d\b`
	)
	varying := regexp.MustCompile(`(?i)\b(` + days + `|` + months + `)\b|` + numbers + `|\btmp\.\w+`)
	return varying.ReplaceAllString(strings.ReplaceAll(strings.Join(words, " "), "_", "-"), "#")
}

const tailSize = 1024 // bytes

// A tail is a writer that keeps the last kilobyte. It is safe for concurrent use.
type tail struct {
	mu   sync.Mutex
	kept []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kept = append(t.kept, p[max(len(p)-tailSize, 0):]...)
	t.kept = slices.Delete(t.kept, 0, max(len(t.kept)-tailSize, 0))
	return len(p), nil
}

// String leaves out the rest of a character whose beginning was dropped.
func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	start := 0
	for len(t.kept) == tailSize && start < utf8.UTFMax-1 && !utf8.RuneStart(t.kept[start]) {
		start++
	}
	return string(t.kept[start:])
}

// TeeStderr returns a pipe to standard error. Call finish when the command has ended; it returns the last
// kilobyte. A process in the background may keep the pipe open, so finish waits for a second at most, and
// the copying ends with that process or with this one.
func TeeStderr() (w *os.File, finish func() string, err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	var kept tail
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		defer r.Close()
		if _, err := io.Copy(io.MultiWriter(&kept, os.Stderr), r); err != nil {
			_, _ = io.Copy(&kept, r) // A full disk under the log must not end the command.
		}
	}()
	return w, func() string {
		_ = w.Close()
		select {
		case <-copied:
		case <-time.After(time.Second):
		}
		return kept.String()
	}, nil
}
