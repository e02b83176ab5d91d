package core_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// LogObserver writes each field of an event as an attribute of the log line.
func TestLogObserverWritesEveryAttribute(t *testing.T) {
	var line strings.Builder
	core.LogObserver(slog.New(slog.NewTextHandler(&line, nil))).Observe(t.Context(), core.Event{
		Type: core.EventJobFailed, Backend: "mem", Kind: core.KindLock, Name: "a", Shared: true, Token: 7,
		Slot: time.Unix(0, 0).UTC(), Attempt: 2, Duration: time.Second, Err: errors.New("full"),
	})
	const want = "backend=mem kind=lock name=a shared=true token=7 slot=1970-01-01T00:00:00.000Z attempt=2 duration=1s err=full"
	if !strings.Contains(line.String(), want) {
		t.Errorf("the line is %q, want %q in it", &line, want)
	}
}
