package admin

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A Break is one invocation of distlock break.
type Break struct {
	Kind   distlock.Kind // "": the only one that is held
	Yes    bool          // ask for no confirmation
	AsJSON bool

	name  string
	where *backend.Location
}

// A BreakResult is what distlock break --json prints.
type BreakResult struct {
	Name   string        `json:"name"`
	Kind   distlock.Kind `json:"kind,omitempty"`
	Broken int           `json:"broken"` // holds that were ended

	Backend   string   `json:"backend"`
	Location  string   `json:"location,omitempty"`
	AlsoEnded []string `json:"also_ended,omitempty"` // other locks that ended with the same sessions
}

// Execute breaks the lock with that name or key, on the backend of that flag.
func (b *Break) Execute(ctx context.Context, flag, name string) error {
	return backend.With(ctx, flag, func(p distlock.Provider) error {
		b.name = backend.NameArgument(p, name)
		b.where = backend.Locate(flag, p)
		return b.run(ctx, p)
	})
}

func (b *Break) run(ctx context.Context, p distlock.Provider) error {
	if !b.Yes && (b.AsJSON || !term.IsTerminal(int(os.Stdin.Fd()))) {
		return exit.Usagef("nothing was broken: break cannot ask for confirmation without a terminal, or with --json; give --yes")
	}
	held, waited, err := b.inspect(ctx, p)
	if err != nil {
		return err
	}
	b.where.Announce(ctx, len(held)+len(waited) == 0, b.AsJSON)
	switch {
	case len(held) == 0 && len(waited) > 0:
		return b.unblock(ctx, p, waited)
	case len(held) == 0:
		return b.report(BreakResult{Name: b.name, Kind: b.Kind})
	case len(held) > 1:
		return exit.Usagef("nothing was broken: %s is held as %s; say which with --kind", output.QuoteName(b.name), kinds(held))
	}
	done := BreakResult{Name: b.name, Kind: held[0].Kind}
	if !b.Yes {
		others, err := b.otherHolds(ctx, p, done.Kind)
		if err != nil {
			return err
		}
		if err := b.ask(os.Stdin, os.Stdout, held, others); err != nil {
			return err
		}
	}
	others, err := b.otherHolds(ctx, p, done.Kind) // They may have changed during the prompt.
	if err != nil {
		return err
	}
	if b.Yes {
		done.Broken, err = distlock.Break(ctx, p, done.Kind, b.name)
	} else {
		done.Broken, err = b.breakShown(ctx, p, held[0])
	}
	if err != nil {
		return err
	}
	for _, s := range others {
		if done.Broken > 0 && (b.Yes || shareSession(s, held[0])) {
			done.AlsoEnded = append(done.AlsoEnded, s.Name)
		}
	}
	return b.report(done)
}

// otherHolds returns the other locks that would end too, on a backend that ends whole sessions.
func (b *Break) otherHolds(ctx context.Context, p distlock.Provider, kind distlock.Kind) ([]distlock.Status, error) {
	if sessions, ok := p.(*distlock.PostgresProvider); ok {
		return sessions.OtherHolds(ctx, kind, b.name)
	}
	return nil, nil
}

// shareSession reports whether a and b have a holder with the same ID.
func shareSession(a, b distlock.Status) bool {
	return slices.ContainsFunc(a.Holders, func(x distlock.Holder) bool {
		return slices.ContainsFunc(b.Holders, func(y distlock.Holder) bool { return x.ID == y.ID })
	})
}

// breakShown ends the holds that the confirmation prompt showed. If there are none any more, it
// reports whether there are new holders.
func (b *Break) breakShown(ctx context.Context, p distlock.Provider, shown distlock.Status) (int, error) {
	n, err := distlock.BreakHolds(ctx, p, shown.Kind, b.name, shown.Holders...)
	if n > 0 || err != nil {
		return n, err
	}
	now, _, err := b.inspect(ctx, p)
	if err == nil && slices.ContainsFunc(now, func(s distlock.Status) bool { return s.Kind == shown.Kind }) {
		err = &exit.Error{Code: exit.Busy, Err: fmt.Errorf("nothing was broken: %s has a holder who was not shown; run the command again, or give --yes to end whoever it is", output.QuoteName(b.name))}
	}
	return 0, err
}

// unblock handles a lock that has waiters but no holder, as when a waiter was stopped
// and keeps the others out. Some backends end such a wait by Break, which needs --yes because it
// would also end a hold that begins just now. unblock names the waiter that is still next.
func (b *Break) unblock(ctx context.Context, p distlock.Provider, waited []distlock.Status) error {
	done := BreakResult{Name: b.name, Kind: b.Kind}
	if b.Yes {
		for _, s := range waited {
			n, err := distlock.Break(ctx, p, s.Kind, b.name)
			if err != nil {
				return err
			}
			if n > 0 {
				done.Kind, done.Broken = s.Kind, done.Broken+n
			}
		}
		var err error
		if _, waited, err = b.inspect(ctx, p); err != nil {
			return err
		}
	}
	if b.AsJSON || done.Broken > 0 || len(waited) == 0 {
		return b.report(done)
	}
	for _, s := range waited {
		fmt.Printf("%s has no holder, but %s waits and is next; if that process was stopped, continue it or end it\n",
			output.NameAndKind(b.name, s.Kind), output.QuoteName(s.Waiters[0].Owner.String()))
	}
	return nil
}

// inspect returns what is held under the name, and what is only waited for, of the kind that
// was asked for.
func (b *Break) inspect(ctx context.Context, p distlock.Provider) (held, waited []distlock.Status, err error) {
	all, err := distlock.Inspect(ctx, p, b.name)
	for _, s := range all {
		switch {
		case b.Kind != "" && s.Kind != "" && s.Kind != b.Kind:
		case len(s.Holders) > 0:
			held = append(held, s)
		case len(s.Waiters) > 0:
			waited = append(waited, s)
		}
	}
	return held, waited, err
}

// ask shows the holders, and the other locks that would end with them, and asks for a yes.
func (b *Break) ask(in io.Reader, out io.Writer, held, others []distlock.Status) error {
	if err := output.PrintDetails(out, held, time.Now()); err != nil {
		return err
	}
	if len(others) > 0 {
		fmt.Fprintf(out, "The whole session of each holder ends, and with it %s:\n", output.Plural(len(others), "other lock", "other locks"))
		fmt.Fprint(out, output.FormatList(others, time.Now()))
	}
	fmt.Fprint(out, "Break the lock? The holder keeps running until it notices the loss. [y/N] ")
	answer, err := bufio.NewReader(in).ReadString('\n')
	if err != nil {
		fmt.Fprintln(out)
	}
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	}
	return &exit.Error{Code: exit.Busy, Err: errors.New("nothing was broken")}
}

func (b *Break) report(done BreakResult) error {
	done.Backend, done.Location = b.where.URL, b.where.Details
	switch {
	case b.AsJSON:
		return json.NewEncoder(os.Stdout).Encode(done)
	case done.Broken == 0:
		fmt.Println(b.where.NotHeld(b.name))
	default:
		fmt.Printf("%s: %s ended\n", output.NameAndKind(b.name, done.Kind), output.Plural(done.Broken, "hold was", "holds were"))
	}
	if len(done.AlsoEnded) > 0 {
		fmt.Printf("%s ended with the same session: %s\n", output.Plural(len(done.AlsoEnded), "other lock", "other locks"), strings.Join(done.AlsoEnded, "; "))
	}
	return nil
}

func kinds(all []distlock.Status) string {
	var names []string
	for _, s := range all {
		names = append(names, string(s.Kind))
	}
	return strings.Join(names, " and ")
}
