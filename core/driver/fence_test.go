package driver

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A fakeFenceTable is the table of Fence, and what the last transaction has done.
type fakeFenceTable struct {
	tokens     map[string]string // by FenceRow.ID
	onRaise    func() error      // its error fails the statement; or nil
	raised     []FenceRow
	rolledBack bool
}

func newFenceTable() *fakeFenceTable { return &fakeFenceTable{tokens: map[string]string{}} }

// expect calls Fence, whose error must match want. Only an error may roll the transaction back, and each must.
func (db *fakeFenceTable) expect(t *testing.T, h core.Handle, resource string, want error) {
	t.Helper()
	db.raised = nil
	db.rolledBack = false
	err := Fence(FenceTx{Raise: db.raise, Rollback: func() { db.rolledBack = true }}, h, resource)
	if !errors.Is(err, want) {
		t.Fatalf("Fence: %v, want %v", err, want)
	}
	wantSame(t, "rolled back", db.rolledBack, want != nil)
}

func (db *fakeFenceTable) raise(row FenceRow) (string, error) {
	if db.onRaise != nil {
		return "", db.onRaise()
	}
	db.raised = append(db.raised, row)
	db.tokens[row.ID] = max(db.tokens[row.ID], row.Token)
	return db.tokens[row.ID], nil
}

// An offsetHandle adds to the token, as a program does after a change of backend.
type offsetHandle struct{ core.Handle }

func (h offsetHandle) Token() uint64       { return h.Handle.Token() + 990 }
func (h offsetHandle) Unwrap() core.Handle { return h.Handle }

// A handleGroup is a core.Composite of any handles.
type handleGroup struct {
	core.Composite
	members []core.Handle
}

func (handleGroup) Name() string             { return "group" }
func (handleGroup) Err() error               { return nil }
func (g handleGroup) Handles() []core.Handle { return g.members }

func groupOf(members ...core.Handle) core.Handle { return handleGroup{members: members} }

// holdWithToken returns a hold on a backend of its own.
func holdWithToken(t *testing.T, name string, token uint64) core.Handle {
	t.Helper()
	f := &fakeBackend{last: token - 10}
	return acquire(t, f.lock(f.engine(t, nil), name))
}

func TestTheFormatOfAFenceRow(t *testing.T) {
	db := newFenceTable()
	h := holdWithToken(t, "é", 10)
	db.expect(t, offsetHandle{h}, "ledger\n", nil)
	wantSame(t, "the row", db.raised[0], FenceRow{
		ID:       "676e00aafefb1c0ebca449914c6de553d77697f7582591ea93e59f65ace40d74",
		Resource: `ledger\n`,
		LockName: "\\u00e9",
		Token:    "00000000000000001000",
	})
	db.expect(t, h, strings.Repeat("é", 1000), nil)
	wantSame(t, "the length of a label", len(db.raised[0].Resource), 255)
}

func TestFenceRejectsOnlyAnEarlierHoldOfTheSameLockAndResource(t *testing.T) {
	db := newFenceTable()
	earlier := holdWithToken(t, "a", 99)
	later := holdWithToken(t, "a", 100)
	db.expect(t, earlier, "bc", nil)
	db.expect(t, later, "bc", nil)
	db.expect(t, earlier, "bc", core.ErrLost)
	db.expect(t, later, "bc", nil)
	db.expect(t, earlier, "other", nil)
	db.expect(t, holdWithToken(t, "ab", 10), "c", nil)
}

func TestFenceChecksTheHandleAfterItsStatements(t *testing.T) {
	h := holdWithToken(t, "a", 10)
	raise := func(row FenceRow) (string, error) { return row.Token, h.Release(t.Context()) }
	if err := Fence(FenceTx{Raise: raise, Rollback: func() {}}, h, "ledger"); !errors.Is(err, core.ErrReleased) {
		t.Errorf("Fence returned %v", err)
	}
}

func TestARefusalEndsWithItsRemedy(t *testing.T) {
	for resource, want := range map[string]string{"ledger": "resource = 'ledger'", "it's": "id = 'ab') AS refused)"} {
		if err := refusedByFence(FenceRow{ID: "ab", Resource: resource}, "2"); !strings.HasSuffix(err.Error(), want) {
			t.Errorf("the error is %v", err)
		}
	}
}

func TestPruneFencesChangesOneRowAtATime(t *testing.T) {
	const now = 2_000_000_000
	pages := map[string][]FenceUse{
		"":   {{"01", fenceMarkUnit, now}, {"02", minFenceMark, now}, {"no hex", 1, now}, {"03", (now - 3600) * fenceMarkUnit, now}},
		"03": {{"04", minFenceMark + 1, now}, {"05", (now - 3601) * fenceMarkUnit, now}},
	}
	var sent []string
	var readErr, writeErr error
	table := FenceTable{
		Page: func(after string) ([]FenceUse, error) { return pages[after], readErr },
		Exec: func(statement string) (int64, error) {
			sent = append(sent, statement[:6]+statement[len(statement)-4:])
			return 1, writeErr
		},
	}
	expect := func(age time.Duration, wantRemoved int, wantErr error, wantSent string) {
		t.Helper()
		sent = nil
		if removed, err := PruneFences(table, age); removed != wantRemoved || !errors.Is(err, wantErr) || strings.Join(sent, " ") != wantSent {
			t.Errorf("PruneFences returned %d, %v after %q", removed, err, sent)
		}
	}
	expect(time.Hour, 2, nil, "UPDATE'01' DELETE'02' UPDATE'04' DELETE'05'")
	expect(time.Hour-1, 0, core.ErrInvalid, "")
	writeErr = errDown
	expect(time.Hour, 0, errDown, "UPDATE'01'")
	readErr = errDown
	expect(time.Hour, 0, errDown, "")
}

func TestFenceLocksRowsInOneOrder(t *testing.T) {
	db := newFenceTable()
	a := holdWithToken(t, "a", 10)
	b := holdWithToken(t, "b", 10)
	db.expect(t, groupOf(a, b), "ledger", nil)
	first := db.raised
	db.expect(t, groupOf(b, a), "ledger", nil)
	if len(first) != 2 || !slices.Equal(first, db.raised) {
		t.Fatalf("rows %v, and then %v", first, db.raised)
	}
}

func TestFenceRefusesBeforeItsFirstStatement(t *testing.T) {
	h := holdWithToken(t, "a", 10)
	noToken := holdWithToken(t, "b", 0)
	released := holdWithToken(t, "c", 10)
	wantSame(t, "release", released.Release(t.Context()), nil)
	for name, c := range map[string]struct {
		handle   core.Handle
		resource string
		want     error
	}{
		"no handle":                {nil, "ledger", core.ErrInvalid},
		"no resource":              {h, "", core.ErrInvalid},
		"no token":                 {noToken, "ledger", core.ErrInvalid},
		"only an offset":           {offsetHandle{noToken}, "ledger", core.ErrInvalid},
		"a member without a token": {groupOf(h, noToken), "ledger", core.ErrInvalid},
		"no member":                {groupOf(), "ledger", core.ErrInvalid},
		"one name twice":           {groupOf(h, holdWithToken(t, "a", 20)), "ledger", core.ErrInvalid},
		"a wrapper without Unwrap": {struct{ core.Handle }{h}, "ledger", errors.ErrUnsupported},
		"a released hold":          {released, "ledger", core.ErrReleased},
	} {
		t.Run(name, func(t *testing.T) {
			db := newFenceTable()
			db.expect(t, c.handle, c.resource, c.want)
			wantSame(t, "statements", len(db.raised), 0)
		})
	}
}

func TestAFailedFenceNamesTheEndOfItsHold(t *testing.T) {
	db := newFenceTable()
	h := holdWithToken(t, "a", 10)
	db.onRaise = func() error { return errDown }
	db.expect(t, h, "ledger", errDown)
	db.onRaise = func() error { return errors.Join(h.Release(t.Context()), errDown) }
	db.expect(t, h, "ledger", core.ErrReleased)
}

func TestCompareFence(t *testing.T) {
	for token, ahead := range map[string]bool{"": false, "00000000000000000007": false, "00000000000000000008": true} {
		r := core.Report{Facts: map[string]string{}}
		CompareFence(&r, FenceRow{Resource: "a", Token: token}, 7)
		fact := "no token"
		if ahead {
			fact = "distlock_fence is ahead"
		}
		if warned := len(r.Warnings) > 0; warned != ahead || !strings.HasPrefix(r.Facts["fence"], fact) {
			t.Errorf("with the token %q, the report is %+v", token, r)
		}
	}
}
