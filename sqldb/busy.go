package sqldb

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// SQLite has one lock for all writers of a file, and no queue: whoever asks while the lock is free gets it.
// With a busy_timeout, a connection that has waited for a while asks only ten times a second, so busy
// processes can keep a renewal out for seconds. Without one, SQLite refuses the statement at once. That says
// nothing about the row, so the store repeats the statement, and a renewal asks far more often than the others.
const (
	busyRenewalPause = 4 * time.Millisecond  // the longest pause of a renewal, and the first of other requests
	busyPause        = 64 * time.Millisecond // the longest pause of other requests

	// After this time a refusal counts as a conflict, which package record retries without an error.
	busyTimeout = 250 * time.Millisecond

	// A store that was opened by a URL waits for longer than a request usually may take, so a file that
	// stays locked is reported as an outage.
	busyTimeoutOfURL = 10 * time.Second
)

// whileBusy calls try, and again while SQLite refuses it because the file is locked. A refused statement has
// changed nothing, so a repeated swap is only a late one, and still compares the version.
func whileBusy(ctx context.Context, db *database, try func() error) error {
	if db.dialect != SQLite {
		return try()
	}
	timeout := busyTimeout
	if db.url != nil { // A store opened by URL outwaits a usual request, so a stuck file shows as an outage.
		timeout = busyTimeoutOfURL
	}
	start := time.Now()
	pause := busyRenewalPause
	for {
		err := try()
		if classify(SQLite, err) != conflict || time.Since(start) >= timeout {
			return err
		}
		if driver.Sleep(ctx, rand.N(pause)) != nil {
			return fmt.Errorf("%w: %w", errConflict, ctx.Err())
		}
		if !record.IsRenewal(ctx) { // Only the others back off, so that renewals get the file first.
			pause = min(2*pause, busyPause)
		}
	}
}
