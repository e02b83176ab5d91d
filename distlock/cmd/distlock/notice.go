package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/distlock/distlock-go/distlock"
)

// A waitNotice reports what the command waits for. The holder is shown on a terminal in one line
// that is updated and disappears after the wait, and elsewhere in one plain line. Each outage of
// the backend gets a line of its own, also with --quiet.
type waitNotice struct {
	out      *os.File
	provider distlock.Provider
	backend  string // for messages
	name     string
	kind     distlock.Kind
	quiet    bool // do not show the holder

	holders []distlock.Holder // as far as known
}

// start begins the notice; reason is the error of the first attempt. The function that start
// returns ends the notice, and waits until nothing more is written.
func (n *waitNotice) start(reason error) (stop func()) {
	if held, ok := errors.AsType[*distlock.HeldError](reason); ok {
		n.holders = []distlock.Holder{held.Holder}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	writer.Go(func() { n.run(ctx, reason) })
	return func() {
		cancel()
		writer.Wait()
	}
}

// run updates the notice each second until ctx ends. It asks the provider, and not the server,
// why the acquire waits, so a notice that is not on a terminal costs at most one request.
func (n *waitNotice) run(ctx context.Context, reason error) {
	erase := ""
	if isTerminal(n.out) && !n.quiet {
		erase = "\r\x1b[K"
		defer fmt.Fprint(n.out, erase)
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var outageShown, holderShown bool
	for first := true; ; first = false {
		switch outage := errors.Is(reason, distlock.ErrUnavailable); {
		case outage && !outageShown && !first: // The acquire may yet fail at once, or the outage be over in a moment.
			outageShown = true
			fmt.Fprintln(n.out, erase+outageMessage(n.backend, reason))
		case outage:
		case n.quiet || holderShown && erase == "":
			outageShown = false
		default:
			if !first || len(n.holders) == 0 {
				n.readHolders(ctx)
			}
			if erase != "" {
				fmt.Fprint(n.out, erase+n.fit(n.line(time.Now())))
			} else if len(n.holders) > 0 || ctx.Err() == nil {
				fmt.Fprintln(n.out, "distlock: "+n.line(time.Now()))
			}
			outageShown, holderShown = false, true
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if a, _ := distlock.ActivityOf(n.provider); len(a.Waits) > 0 && a.Waits[0].Err != nil {
			reason = a.Waits[0].Err
		}
	}
}

// outageMessage says that the command waits for the backend, and why.
func outageMessage(backend string, err error) string {
	return message(fmt.Errorf("waiting for the backend %s: %w", backend, withoutOp(err)))
}

// readHolders asks the backend who holds the lock now. It ignores an error: the acquire reports
// an outage that lasts.
func (n *waitNotice) readHolders(ctx context.Context) {
	all, _ := distlock.Inspect(ctx, n.provider, n.name)
	i := slices.IndexFunc(all, func(s distlock.Status) bool { return s.Kind == n.kind })
	if i >= 0 && len(all[i].Holders) > 0 {
		n.holders = all[i].Holders
	}
}

// line returns the text of the notice.
func (n *waitNotice) line(now time.Time) string {
	return fmt.Sprintf("waiting for %s, held %s (backend %s)", quoteName(n.name), n.heldBy(now), n.backend)
}

// heldBy describes the oldest holder, and counts the others.
func (n *waitNotice) heldBy(now time.Time) string {
	if len(n.holders) == 0 {
		return "elsewhere"
	}
	first := n.holders[0]
	for _, h := range n.holders {
		if !h.Since.IsZero() && h.Since.Before(first.Since) {
			first = h
		}
	}
	s := "by " + first.Owner.String()
	if o := first.Owner; o.PID != 0 && o.Host != "" {
		s = fmt.Sprintf("by pid %d on %s", o.PID, printable(o.Host))
	}
	if !first.Since.IsZero() {
		s += " for " + age(first.Since, now)
	}
	if others := len(n.holders) - 1; others > 0 {
		s += fmt.Sprintf(", and by %d more", others)
	}
	return s
}

// fit cuts the line so that it does not wrap: only one line can be cleared.
func (n *waitNotice) fit(s string) string {
	width, _, err := term.GetSize(int(n.out.Fd()))
	runes := []rune(s)
	if err != nil || width < 8 || len(runes) < width {
		return s
	}
	return string(runes[:width-4]) + "..."
}
