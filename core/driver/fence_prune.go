package driver

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core/errclass"
)

// The statements of [PruneFences]. Those that write are the same on all databases.
const (
	// PostgresFencePage implements [FenceTable.Page].
	PostgresFencePage = `SELECT id, commits, extract(epoch FROM clock_timestamp())::bigint FROM distlock_fence WHERE id > $1 ORDER BY id LIMIT 500`

	fenceMarkSQL   = `UPDATE distlock_fence SET commits = %d WHERE commits = %d AND id = '%s'`
	fenceDeleteSQL = `DELETE FROM distlock_fence WHERE commits = %d AND id = '%s'`
)

const (
	// fenceMarkUnit is what a mark multiplies the Unix time by. This is a stored format.
	fenceMarkUnit = 1_000_000_000

	// minFenceMark is a mark of the year 2001. No row has had that many commits.
	minFenceMark = 1_000_000_000 * fenceMarkUnit

	// minFenceAge is the least age of PruneFences. It also catches a number that lacks its unit.
	minFenceAge = time.Hour
)

// A FenceUse is what [PruneFences] reads of a row.
type FenceUse struct {
	ID      string
	Commits int64
	Now     int64 // the database's Unix time, in seconds
}

// markTime returns the Unix time of the row's mark. marked is false if the row has none, or was fenced since.
func (u FenceUse) markTime() (seconds int64, marked bool) {
	marked = u.Commits >= minFenceMark && u.Commits%fenceMarkUnit == 0
	return u.Commits / fenceMarkUnit, marked
}

// A FenceTable is the table of [Fence], as [PruneFences] needs it.
type FenceTable struct {
	// Page returns some hundreds of the rows after an ID, in order. It locks none.
	Page func(after string) ([]FenceUse, error)

	// Exec runs and commits a statement, and returns the number of its rows. After a deadlock or a
	// serialization failure it returns 0 and no error, because the row is in use.
	Exec func(statement string) (int64, error)
}

// PruneFences implements postgres.PruneFences and sqldb.PruneFences.
//
// The table has no time, but each Fence of any release adds 1 to commits. So PruneFences marks a row by setting
// commits to the database's time with nine zeros. A row that still has such a number has been unused since that time.
// Both the mark and the deletion apply only if commits is what was read, so they spare a row that was fenced
// meanwhile. Each statement commits by itself: after a death, a lost reply or a concurrent call, the next call goes on.
//
// A deleted row could only have refused holds that had ended before its mark, more than olderThan ago. Fence
// refuses those by Handle.Err. That also covers a row that goes early because the database's clock has jumped.
func PruneFences(table FenceTable, olderThan time.Duration) (removed int, err error) {
	if olderThan < minFenceAge {
		return 0, OpError("prune fences", "", errclass.Invalid("the age is %v; it must be at least %v", olderThan, minFenceAge))
	}
	after := ""
	for {
		page, err := table.Page(after)
		if err != nil || len(page) == 0 {
			return removed, OpError("prune fences", "", err)
		}
		n, err := pruneFencePage(table, page, olderThan)
		removed += n
		if err != nil {
			return removed, OpError("prune fences", "", err)
		}
		after = page[len(page)-1].ID
	}
}

// pruneFencePage marks the rows that have been used since their last mark with the present time, and deletes those
// whose mark is older than olderThan. The mark is stored in the column commits; see [PruneFences].
//
// It sends one statement for each row. A statement for several rows would keep them locked while it waits for one
// open transaction, and so block the fences of unrelated locks.
func pruneFencePage(table FenceTable, page []FenceUse, olderThan time.Duration) (removed int, _ error) {
	for _, row := range page {
		if _, err := hex.DecodeString(row.ID); err != nil { // The row is not ours, and its ID must not become SQL.
			continue
		}
		markedAt, marked := row.markTime()
		var deleted int64
		var err error
		switch {
		case !marked:
			_, err = table.Exec(fmt.Sprintf(fenceMarkSQL, row.Now*fenceMarkUnit, row.Commits, row.ID))
		case row.Now-markedAt > int64(olderThan/time.Second):
			deleted, err = table.Exec(fmt.Sprintf(fenceDeleteSQL, row.Commits, row.ID))
		}
		if err != nil {
			return removed, err
		}
		removed += int(deleted)
	}
	return removed, nil
}
