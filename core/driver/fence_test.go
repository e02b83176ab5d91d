package driver

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A fakeFenceTable stands for the database table in which Fence stores the greatest token of each lock and resource.
type fakeFenceTable struct {
	tokens      map[string]string // by FenceRow.ID
	onStatement func() error      // unless nil, it replaces each statement, which fails with its error
	written     []FenceRow        // the rows that the last call of Fence has written
	lastErr     error             // what the last call of Fence has returned
	rolledBack  bool              // the last call of Fence has rolled its transaction back
}

func newFenceTable() *fakeFenceTable { return &fakeFenceTable{tokens: map[string]string{}} }

// wantFence calls Fence, whose error must match want. Fence must roll the transaction back if, and only if, it fails.
func (db *fakeFenceTable) wantFence(t *testing.T, h core.Handle, resource string, want error) {
	t.Helper()
	db.written = nil
	db.rolledBack = false
	err := Fence(FenceTx{Raise: db.raise, Rollback: func() { db.rolledBack = true }}, h, resource)
	db.lastErr = err
	if !errors.Is(err, want) {
		t.Fatalf("Fence: %v, want %v", err, want)
	}
	wantSame(t, "rolled back", db.rolledBack, want != nil)
}

func (db *fakeFenceTable) raise(row FenceRow) (string, error) {
	if db.onStatement != nil {
		return "", db.onStatement()
	}
	db.written = append(db.written, row)
	db.tokens[row.ID] = max(db.tokens[row.ID], row.Token)
	return db.tokens[row.ID], nil
}

// An offsetHandle adds to the token, as a program does after a change of backend.
type offsetHandle struct {
	core.Handle
	offset uint64
}

func (h offsetHandle) Token() uint64       { return h.Handle.Token() + h.offset }
func (h offsetHandle) Unwrap() core.Handle { return h.Handle }

// A handleGroup is a core.Composite of any handles.
type handleGroup struct {
	core.Composite
	members []core.Handle
}

func (handleGroup) Name() string             { return "group" }
func (handleGroup) Err() error               { return nil }
func (g handleGroup) Handles() []core.Handle { return g.members }

// groupOf returns a handle of several locks, such as core.AcquireAll returns.
func groupOf(members ...core.Handle) core.Handle { return handleGroup{members: members} }

// holdWithToken returns a hold with that fencing token. Each is on a backend of its own, so that an earlier and
// a later hold of one name can both seem valid.
func holdWithToken(t *testing.T, name string, token uint64) core.Handle {
	t.Helper()
	f := &fakeBackend{last: token - fakeTokenStep}
	return acquire(t, f.lock(f.engine(t, nil), name))
}

// The row that Fence writes is a stored format, which other releases read. It is all ASCII: the names are escaped,
// and the token is padded so that it sorts as text.
func TestTheFormatOfAFenceRow(t *testing.T) {
	const token, offset = 10, 990 // A program may add an offset to its tokens, by a wrapper of the handle.
	db := newFenceTable()
	h := holdWithToken(t, "é", token)
	var accepted error // no error
	db.wantFence(t, offsetHandle{Handle: h, offset: offset}, "ledger\n", accepted)
	wantSame(t, "the row", db.written[0], FenceRow{
		// The SHA-256 of "lock 2 éledger\n", where 2 is the length of the lock's name in bytes.
		ID:       "676e00aafefb1c0ebca449914c6de553d77697f7582591ea93e59f65ace40d74",
		Resource: `ledger\n`,
		LockName: "\\u00e9",
		Token:    "00000000000000001000", // token + offset, in 20 digits
	})
}

// Fence accepts a resource of any length, and stores only the first 255 bytes of its escaped name.
func TestAFenceRowCutsALongResource(t *testing.T) {
	const maxLabelBytes = 255
	var accepted error // no error
	db := newFenceTable()
	db.wantFence(t, holdWithToken(t, "a", 10), strings.Repeat("é", 1000), accepted)
	wantSame(t, "the stored length of a long resource", len(db.written[0].Resource), maxLabelBytes)
}

// Once a later holder of a lock has fenced a resource, Fence refuses the earlier holder with ErrLost. Other
// resources and other locks are not affected.
func TestFenceRejectsOnlyAnEarlierHoldOfTheSameLockAndResource(t *testing.T) {
	const lock, resource = "a", "bc"
	var accepted error // no error
	db := newFenceTable()
	earlier := holdWithToken(t, lock, 99) // As plain text, "99" would sort after "100".
	later := holdWithToken(t, lock, 100)

	db.wantFence(t, earlier, resource, accepted)
	db.wantFence(t, later, resource, accepted)
	db.wantFence(t, earlier, resource, core.ErrLost)
	db.wantFence(t, later, resource, accepted)
	db.wantFence(t, earlier, "other", accepted)

	// Another lock with a smaller token has its own row, although "ab"+"c" is the same text as "a"+"bc".
	db.wantFence(t, holdWithToken(t, "ab", 10), "c", accepted)
}

// Fence fails if the hold ends while its statement runs, even though the database has accepted the token.
func TestFenceChecksTheHandleAfterItsStatements(t *testing.T) {
	h := holdWithToken(t, "a", 10)
	releaseAndAccept := func(row FenceRow) (stored string, err error) { return row.Token, h.Release(t.Context()) }
	err := Fence(FenceTx{Raise: releaseAndAccept, Rollback: func() {}}, h, "ledger")
	wantError(t, "Fence", err, core.ErrReleased)
}

// The error of a refused fence ends with the SQL that deletes the resource's rows, for an operator to copy.
// Databases escape quotes differently, so a resource with a quote is looked up by the ID of its row. MySQL needs
// the inner SELECT.
func TestARefusalEndsWithItsRemedy(t *testing.T) {
	const rowID, storedToken = "ab", "2" // Any values will do.
	const deleteWhere = "DELETE FROM distlock_fence WHERE resource = "
	for resource, wantEnd := range map[string]string{
		"ledger": deleteWhere + "'ledger'",
		"it's":   deleteWhere + "(SELECT resource FROM (SELECT DISTINCT resource FROM distlock_fence WHERE id = '" + rowID + "') AS refused)",
	} {
		err := refusedByFence(FenceRow{ID: rowID, Resource: resource}, storedToken)
		if !strings.HasSuffix(err.Error(), wantEnd) {
			t.Errorf("the error is %q, want it to end with %q", err, wantEnd)
		}
	}
}

// A pruneTable stands for the fence table as PruneFences reads and writes it.
type pruneTable struct {
	pagesAfterID map[string][]FenceUse // the result of a read, by the ID of the last row that was read before
	readErr      error                 // of every read
	writeErr     error                 // of every statement
	statements   []string              // the verb and the row ID of each, such as "DELETE '01'"
}

// prune calls PruneFences on the table.
func (db *pruneTable) prune(olderThan time.Duration) (removed int, err error) {
	return PruneFences(FenceTable{
		Page: func(after string) ([]FenceUse, error) { return db.pagesAfterID[after], db.readErr },
		Exec: func(statement string) (rows int64, err error) {
			words := strings.Fields(statement)
			db.statements = append(db.statements, words[0]+" "+words[len(words)-1]) // Each ends with its row's ID.
			return 1, db.writeErr
		},
	}, olderThan)
}

// wantStatements fails the test unless the table has got just these statements, each given by its verb and row ID.
func (db *pruneTable) wantStatements(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(db.statements, want) {
		t.Errorf("the statements are %q, want %q", db.statements, want)
	}
}

// PruneFences deletes rows that have not been used for a given time, here an hour. The table has no time column, only
// a counter of commits, to which each Fence adds 1. So one call marks a row by setting that counter to the Unix time
// with nine zeros (UPDATE), and a later call deletes the row if the mark is intact and old (DELETE).
func TestPruneFencesMarksAUsedRowAndDeletesAnUnusedOne(t *testing.T) {
	const (
		now       = 2_000_000_000 // the database's Unix time
		hour      = 3600
		nineZeros = 1_000_000_000
		year2001  = 1_000_000_000 // the earliest Unix time that counts as a mark
	)
	for name, c := range map[string]struct {
		commits        int64
		wantStatements []string // by verb and row ID
		wantRemoved    int
	}{
		"a real count that ends in nine zeros": {commits: 1 * nineZeros, wantStatements: []string{"UPDATE '01'"}},
		"used once since its mark":             {commits: year2001*nineZeros + 1, wantStatements: []string{"UPDATE '01'"}},
		"marked just an hour ago":              {commits: (now - hour) * nineZeros, wantStatements: nil},
		"marked over an hour ago":              {commits: (now - hour - 1) * nineZeros, wantStatements: []string{"DELETE '01'"}, wantRemoved: 1},
		"the oldest possible mark":             {commits: year2001 * nineZeros, wantStatements: []string{"DELETE '01'"}, wantRemoved: 1},
	} {
		t.Run(name, func(t *testing.T) {
			db := pruneTable{pagesAfterID: map[string][]FenceUse{"": {{ID: "01", Commits: c.commits, Now: now}}}}
			removed, err := db.prune(time.Hour)
			wantSame(t, "the error", err, nil)
			wantSame(t, "rows removed", removed, c.wantRemoved)
			db.wantStatements(t, c.wantStatements...)
		})
	}
}

// PruneFences reads the table page by page, and sends one statement for each row, so that it never keeps several rows
// locked. It marks a used row for a later call (UPDATE), deletes one with an old mark, and skips a foreign one.
func TestPruneFencesChangesOneRowAtATime(t *testing.T) {
	const now = 2_000_000_000 // the database's Unix time, in 2033
	used := func(id string) FenceUse { return FenceUse{ID: id, Commits: 1, Now: now} }
	markedIn2001 := func(id string) FenceUse { return FenceUse{ID: id, Commits: minFenceMark, Now: now} }
	db := pruneTable{pagesAfterID: map[string][]FenceUse{
		"":   {used("01"), used("foreign"), markedIn2001("02")}, // The IDs that Fence writes are hexadecimal.
		"02": {used("03"), markedIn2001("04")},
	}}

	removed, err := db.prune(time.Hour)
	wantSame(t, "the error", err, nil)
	db.wantStatements(t, "UPDATE '01'", "DELETE '02'", "UPDATE '03'", "DELETE '04'")
	wantSame(t, "rows removed", removed, 2)
}

// PruneFences refuses an age of less than an hour, and stops at the first error of the database. Without an error it
// would send an UPDATE for each of the two rows here, to mark them for a later call.
func TestPruneFencesStopsAtTheFirstError(t *testing.T) {
	for name, c := range map[string]struct {
		olderThan         time.Duration
		readErr, writeErr error
		wantStatements    []string // by verb and row ID
		wantErr           error
	}{
		"too small an age": {olderThan: time.Hour - 1, wantErr: core.ErrInvalid},
		"a failed read":    {olderThan: time.Hour, readErr: errDown, wantErr: errDown},
		"a failed write":   {olderThan: time.Hour, writeErr: errDown, wantStatements: []string{"UPDATE '01'"}, wantErr: errDown},
	} {
		t.Run(name, func(t *testing.T) {
			onePage := map[string][]FenceUse{"": {{ID: "01", Commits: 1}, {ID: "02", Commits: 1}}}
			db := pruneTable{pagesAfterID: onePage, readErr: c.readErr, writeErr: c.writeErr}
			removed, err := db.prune(c.olderThan)
			wantError(t, "PruneFences", err, c.wantErr)
			wantSame(t, "rows removed", removed, 0)
			db.wantStatements(t, c.wantStatements...)
		})
	}
}

// For a handle of several locks, Fence writes one row for each. It writes them in the same order whatever the order
// of the locks is, so that two transactions cannot deadlock.
func TestFenceLocksRowsInOneOrder(t *testing.T) {
	db := newFenceTable()
	a := holdWithToken(t, "a", 10)
	b := holdWithToken(t, "b", 10)
	var accepted error // no error
	db.wantFence(t, groupOf(a, b), "ledger", accepted)
	forward := db.written // the rows of the last call only
	db.wantFence(t, groupOf(b, a), "ledger", accepted)
	backward := db.written
	if len(forward) != 2 || !slices.Equal(forward, backward) {
		t.Fatalf("rows %v, and then %v; want the same two rows in the same order", forward, backward)
	}
}

// Fence refuses a handle or a resource that it cannot protect, before it sends any statement. A group is one handle of
// several locks, such as core.AcquireAll returns.
func TestFenceRefusesBeforeItsFirstStatement(t *testing.T) {
	valid := holdWithToken(t, "a", 10)
	sameName := holdWithToken(t, "a", 20)
	noToken := holdWithToken(t, "b", 0)                      // as on a backend without fencing tokens
	offsetOnly := offsetHandle{Handle: noToken, offset: 990} // Its Token is not 0, but the same for every holder.
	released := holdWithToken(t, "c", 10)
	wantSame(t, "the error of the release", released.Release(t.Context()), nil)

	for name, c := range map[string]struct {
		handle   core.Handle
		resource string
		want     error
	}{
		"no handle":                     {handle: nil, resource: "ledger", want: core.ErrInvalid},
		"no resource":                   {handle: valid, resource: "", want: core.ErrInvalid},
		"no token":                      {handle: noToken, resource: "ledger", want: core.ErrInvalid},
		"an offset but no token":        {handle: offsetOnly, resource: "ledger", want: core.ErrInvalid},
		"a group with a tokenless lock": {handle: groupOf(valid, noToken), resource: "ledger", want: core.ErrInvalid},
		"a group of no locks":           {handle: groupOf(), resource: "ledger", want: core.ErrInvalid},
		"a group with one name twice":   {handle: groupOf(valid, sameName), resource: "ledger", want: core.ErrInvalid},
		"a wrapper without Unwrap":      {handle: struct{ core.Handle }{valid}, resource: "ledger", want: errors.ErrUnsupported},
		"a released hold":               {handle: released, resource: "ledger", want: core.ErrReleased},
	} {
		t.Run(name, func(t *testing.T) {
			db := newFenceTable()
			db.wantFence(t, c.handle, c.resource, c.want)
			wantSame(t, "rows written", len(db.written), 0)
		})
	}
}

// If its statement fails, Fence returns the database's error. If the hold has ended meanwhile, the error says that
// too, because the end of a hold cancels the statements under it.
func TestAFailedFenceNamesTheEndOfItsHold(t *testing.T) {
	db := newFenceTable()
	h := holdWithToken(t, "a", 10)

	// The statement fails while the hold lasts.
	db.onStatement = func() error { return errDown }
	db.wantFence(t, h, "ledger", errDown)

	// The hold ends during the statement, which then fails.
	db.onStatement = func() error {
		wantSame(t, "the error of the release", h.Release(t.Context()), nil)
		return errDown
	}
	db.wantFence(t, h, "ledger", core.ErrReleased)
	wantError(t, "the same call of Fence", db.lastErr, errDown)
}

// A health check compares the greatest token in the fence table with the backend's next token. It warns only if the
// table is ahead, as after a restore of the backend, because Fence would then refuse new holders.
func TestCompareFence(t *testing.T) {
	const (
		nextToken = 7
		notAhead  = "no token in distlock_fence is ahead of this backend"
		ahead     = "distlock_fence is ahead of this backend"
	)
	for name, c := range map[string]struct {
		greatestStored string
		wantFact       string
		wantWarning    bool
	}{
		"an empty table":  {greatestStored: "", wantFact: notAhead},
		"the same token":  {greatestStored: "00000000000000000007", wantFact: notAhead},
		"a greater token": {greatestStored: "00000000000000000008", wantFact: ahead, wantWarning: true},
	} {
		r := core.Report{Facts: map[string]string{}}
		CompareFence(&r, FenceRow{Resource: "a", Token: c.greatestStored}, nextToken)
		if warned := len(r.Warnings) > 0; warned != c.wantWarning || r.Facts["fence"] != c.wantFact {
			t.Errorf("%s: the report is %+v; want the fact %q, and a warning: %t", name, r, c.wantFact, c.wantWarning)
		}
	}
}
