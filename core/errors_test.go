package core_test

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// An error's text names the operation, the lock and the holder, as far as they are known. It is safe to print:
// a long name is cut, and control characters are escaped or replaced.
func TestErrorText(t *testing.T) {
	const shownBytes = 80 // of a long name
	since := time.Date(2026, 11, 22, 9, 30, 0, 0, time.UTC)
	holder := core.Holder{Owner: core.Owner{Program: "worker", PID: 42, Host: "db1"}, Since: since}
	for _, test := range []struct {
		err  error
		want string
	}{
		{
			err:  &core.Error{Op: "acquire", Name: "invoice:42", Err: core.ErrNotAcquired},
			want: `distlock: acquire "invoice:42": held elsewhere`,
		},
		{
			err:  &core.Error{Op: "open", Err: core.ErrUnavailable},
			want: `distlock: open: backend is unavailable`,
		},
		{
			err:  &core.Error{Op: "acquire", Name: "a\nb\x00\"", Err: core.ErrInvalid},
			want: `distlock: acquire "a\nb\x00\"": invalid`,
		},
		{
			err:  &core.Error{Op: "acquire", Name: strings.Repeat("x", 200), Err: core.ErrClosed},
			want: `distlock: acquire "` + strings.Repeat("x", shownBytes) + `"... (200 bytes): provider is closed`,
		},
		{
			err:  &core.HeldError{Holder: holder},
			want: `held by worker (pid 42) on db1 since 2026-11-22T09:30:00Z`,
		},
		{
			// Each control character (ESC, CR, LF, U+009B, NUL, DEL) becomes "?". The last byte is no UTF-8, and becomes U+FFFD.
			err:  &core.HeldError{Holder: core.Holder{Owner: core.Owner{Program: "ev\x1b[31mil\r\n", Host: "d\u009bb\x00\x7f\x9b"}}},
			want: "held by ev?[31mil?? on d?b??\ufffd",
		},
		{
			err:  &core.HeldError{},
			want: `held by an unknown owner`,
		},
		{
			err:  &core.HeldError{Holder: core.Holder{Owner: core.Owner{PID: 7}}},
			want: `held by a process (pid 7)`,
		},
		{
			err:  &core.HeldError{Holder: core.Holder{Owner: core.Owner{Program: "cron"}}},
			want: `held by cron`,
		},
	} {
		if got := test.err.Error(); got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
}

// An error shows the first 80 bytes of a long name, but never half of a character. After the "x", each "é" has
// two bytes, so byte 80 is the first half of one.
func TestLongNameIsCutBetweenCharacters(t *testing.T) {
	err := &core.Error{Op: "acquire", Name: "x" + strings.Repeat("é", 100), Err: core.ErrInvalid}
	if got := err.Error(); strings.Contains(got, `\x`) || strings.ContainsRune(got, '\ufffd') {
		t.Errorf("a name was cut within a character: %s", got)
	}
	if want := `"x` + strings.Repeat("é", (80-len("x"))/len("é")) + `"...`; !strings.Contains(err.Error(), want) {
		t.Errorf("the error is %s, want the name as %s", err, want)
	}
}

// A caller can examine the error for a held lock with errors.Is and errors.As, even after wrapping it.
func TestErrorMatches(t *testing.T) {
	err := fmt.Errorf("payroll: %w", &core.Error{Op: "acquire", Name: "a", Err: &core.HeldError{}})
	var e *core.Error
	var held *core.HeldError
	switch {
	case !errors.Is(err, core.ErrNotAcquired):
		t.Error("a HeldError must match ErrNotAcquired")
	case errors.Is(err, core.ErrLost) || errors.Is(err, fs.ErrNotExist):
		t.Error("a HeldError must match nothing else")
	case !errors.As(err, &e) || e.Name != "a" || e.Op != "acquire":
		t.Error("the *Error must be found")
	case !errors.As(err, &held):
		t.Error("the *HeldError must be found")
	}
}

// The error of a TryAcquire on a held lock has the holder's owner and fencing token.
func TestBusyErrorNamesTheHolder(t *testing.T) {
	owner := core.Owner{Program: "worker", PID: 42, Host: "db1"}
	p := open(t, &memoryOptions{Owner: owner})
	l := p.NewLock("a")
	h, err := l.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(t.Context())

	_, err = l.TryAcquire(t.Context())
	var held *core.HeldError
	if !errors.As(err, &held) || held.Holder.Owner != owner || held.Holder.Token != h.Token() {
		t.Errorf("TryAcquire returned %v, want a HeldError with the owner %v and the token %d", err, owner, h.Token())
	}
}

// ThisProcess fills in the program, its PID and the host. An Owner without any of them prints as unknown.
func TestThisProcess(t *testing.T) {
	o := core.ThisProcess()
	if o.PID == 0 || o.Host == "" || o.Program == "" {
		t.Errorf("ThisProcess is %+v, want a PID, a host and a program", o)
	}
	if got, want := (core.Owner{}).String(), "an unknown owner"; got != want {
		t.Errorf("the zero Owner prints as %q, want %q", got, want)
	}
}
