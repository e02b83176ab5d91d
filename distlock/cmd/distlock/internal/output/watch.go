package output

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// A watch shows a list: on a terminal in place, elsewhere whenever it has changed.
type watch struct {
	out    io.Writer
	errs   io.Writer // for errors of later polls, if out is not a terminal
	live   bool      // out is a terminal
	style  Style
	rows   func() int // of the terminal, 0: not known
	asJSON bool       // one array per line

	last string // the fingerprint or the error that was shown last
}

// Watch polls a list and shows it until ctx ends. It returns the error of the first poll. The
// error of a later poll is shown, because the next poll may succeed.
func Watch(ctx context.Context, interval time.Duration, asJSON bool, list func(context.Context) ([]distlock.Status, error)) error {
	w := &watch{out: os.Stdout, errs: os.Stderr, live: isTerminal(os.Stdout) && !asJSON, style: StyleOf(os.Stdout), rows: rows, asJSON: asJSON}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for first := true; ; first = false {
		all, err := list(ctx)
		if ctx.Err() != nil || first && err != nil {
			return err
		}
		if err := w.show(all, err, time.Now()); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// show shows one state. Its error is that of the output.
func (w *watch) show(all []distlock.Status, listErr error, now time.Time) error {
	page := FormatList(all, now)
	if w.live {
		return w.redraw(page, listErr, now)
	}
	state, err := fingerprint(all)
	if listErr != nil {
		state = Message(listErr)
	}
	if err != nil || state == w.last {
		return err
	}
	w.last = state
	switch {
	case listErr != nil:
		_, err = fmt.Fprintln(w.errs, state)
	case w.asJSON:
		err = json.NewEncoder(w.out).Encode(WithEmptyLists(all))
	case len(all) == 0:
		_, err = fmt.Fprintf(w.out, "%s  nothing is held\n\n", now.Format(time.DateTime))
	default:
		_, err = fmt.Fprintf(w.out, "%s\n%s\n", now.Format(time.DateTime), page)
	}
	return err
}

// redraw replaces the content of the terminal.
func (w *watch) redraw(page string, listErr error, now time.Time) error {
	const erase = "\x1b[2J\x1b[H" // and move to the top
	text := now.Format(time.DateTime)
	switch {
	case listErr != nil:
		text += "  " + w.style.Paint(Bad, Message(listErr)) + "\n"
	case page == "":
		text += "  nothing is held\n"
	default:
		text += "\n\n" + w.style.Heading(truncateLines(page, w.rows()-3))
	}
	_, err := io.WriteString(w.out, erase+text)
	return err
}

// truncateLines cuts a table to limit lines. A limit that is too small means
// that the height of the terminal is not known, and changes nothing.
func truncateLines(page string, limit int) string {
	lines := strings.SplitAfter(page, "\n")
	if limit < 2 || len(lines)-1 <= limit {
		return page
	}
	return strings.Join(lines[:limit-1], "") + fmt.Sprintf("... and %d more\n", len(lines)-limit)
}

// fingerprint returns what counts as a change of a list: everything except the
// renewal of leases.
func fingerprint(all []distlock.Status) (string, error) {
	list := WithEmptyLists(all)
	for i := range list {
		for j := range list[i].Holders {
			list[i].Holders[j].Until = time.Time{}
		}
	}
	text, err := json.Marshal(list)
	return string(text), err
}
