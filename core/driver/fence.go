package driver

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/pgschema"
)

// The statements of [Fence] on PostgreSQL, where the packages postgres and sqldb share one table.
const (
	// PostgresFenceTable creates the table and nothing else. [PostgresFenceObject] also makes it safe.
	PostgresFenceTable = `CREATE TABLE IF NOT EXISTS distlock_fence (id text PRIMARY KEY, ` +
		`resource text NOT NULL, lock_name text NOT NULL, token text NOT NULL, commits bigint NOT NULL)`

	// PostgresFenceRaise implements [FenceTx.Raise]. Its arguments are the fields of a [FenceRow].
	PostgresFenceRaise = `INSERT INTO distlock_fence AS f (id, resource, lock_name, token, commits) VALUES ($1, $2, $3, $4, 1) ` +
		`ON CONFLICT (id) DO UPDATE SET token = greatest(f.token, excluded.token), commits = f.commits + 1 RETURNING token`
)

// PostgresFenceObject returns the table of [Fence] on PostgreSQL.
func PostgresFenceObject() pgschema.Object {
	return pgschema.Object{Name: "distlock_fence", Create: strings.Replace(PostgresFenceTable, "IF NOT EXISTS ", "", 1)}
}

// A FenceRow is what a database stores for one lock and one resource. This is a stored format. All
// fields are printable ASCII, so no encoding or collation changes their meaning.
type FenceRow struct {
	ID       string // the key: a digest of the resource and of the lock's name, in 64 hex digits
	Resource string // for operators only: escaped, and cut to 255 bytes
	LockName string // likewise
	Token    string // 20 decimal digits, which sort like the number; SQLite has no type for a uint64
}

// A FenceTx is a transaction of the user, as [Fence] needs it.
type FenceTx struct {
	// Raise inserts the row, or else raises the stored token to the row's, and returns the token
	// that is stored then. The row must stay locked until the transaction ends. Raise must change
	// the row even if the token stays, and must read it with a lock, not from a snapshot.
	Raise func(FenceRow) (stored string, err error)

	// Rollback ends the transaction, so that its later statements and its commit fail.
	Rollback func()
}

// Fence implements postgres.Fence and sqldb.Fence. After any error it rolls tx back.
//
// A transaction passes only if the row has its token, and it keeps the row locked until it ends.
// The stored token never falls. So the transactions of one row commit one at a time, in the order of
// their tokens. Each of them changes the row, so a database that took its snapshot before the wait
// reports a conflict, instead of hiding the previous transaction's writes.
//
// The token commits together with the user's writes: a death, a failed commit or a failover keeps both
// or neither. A lost reply and an ended context end in a rollback. A repeated call finds its own token.
// No clock is involved; the proof does not rely on h.Err.
//
// Only a row that [PruneFences] has deleted needs h.Err, which is why Fence asks again once the rows are locked.
// A hold that lasts until then has had no successor, and a later one waits for this transaction.
func Fence(tx FenceTx, h core.Handle, resource string) error {
	err := raiseFences(tx, h, resource)
	runtime.KeepAlive(h) // Otherwise its cleanup could end the hold during the call.
	if err == nil {
		return nil
	}
	tx.Rollback()
	if h == nil {
		return OpError("fence", "", err)
	}
	return OpError("fence", h.Name(), err)
}

// raiseFences stores the token of each lock of h in that lock's row. It fails if a row has a greater token, or
// if the hold has ended.
func raiseFences(tx FenceTx, h core.Handle, resource string) error {
	rows, err := sortedFenceRows(h, resource)
	if err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return withoutOp(err)
	}
	for _, row := range rows {
		stored, err := tx.Raise(row)
		if err != nil {
			if ended := h.Err(); ended != nil { // Inside core.Do, a loss shows as a cancelled statement.
				return fmt.Errorf("%w; %w", withoutOp(ended), err)
			}
			return err
		}
		if stored != row.Token {
			return refusedByFence(row, stored)
		}
	}
	// The greater token of a later holder may have been pruned, so ask the handle again while the rows are locked.
	if ended := h.Err(); ended != nil {
		return withoutOp(ended)
	}
	return nil
}

// refusedByFence returns the error for a row that has a greater token. One refusal cannot show whether the
// hold is lost or tokens have gone back, so the error says how to tell.
func refusedByFence(row FenceRow, stored string) error {
	resource := "'" + row.Resource + "'"
	if strings.ContainsAny(row.Resource, `'\`) { // Databases disagree on escapes. MySQL needs the inner table.
		resource = "(SELECT resource FROM (SELECT DISTINCT resource FROM distlock_fence WHERE id = '" + row.ID + "') AS refused)"
	}
	return fmt.Errorf(`%w: a later holder has fenced "%s" with the token %s, and this hold has %s; `+
		`if new holders are refused too, tokens have gone back, as after a restore from a backup or a change of backend, `+
		`such as from advisory locks to a table: stop the processes that held locks before that, and then run: `+
		`DELETE FROM distlock_fence WHERE resource = %s`,
		core.ErrLost, row.Resource, strings.TrimLeft(stored, "0"), strings.TrimLeft(row.Token, "0"), resource)
}

// sortedFenceRows returns the rows of h in the order in which all processes lock them.
func sortedFenceRows(h core.Handle, resource string) ([]FenceRow, error) {
	switch {
	case h == nil:
		return nil, errclass.Invalid("the handle is nil; HandleOf needs the context that Do, a job or an election passes to its function, " +
			"a lock of the same provider, and an Unwrap method in each wrapper")
	case resource == "":
		return nil, errclass.Invalid("the resource is empty; name what the transaction writes, such as a table")
	}
	rows, err := fenceRows(h, resource)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(rows, func(a, b FenceRow) int { return strings.Compare(a.ID, b.ID) })
	for i := 1; i < len(rows); i++ {
		if rows[i].ID == rows[i-1].ID {
			return nil, errclass.Invalid(`the handle has two locks named "%s", whose tokens cannot be compared; `+
				`fence each of its Handles with a resource of its own`, rows[i].LockName)
		}
	}
	return rows, nil
}

// fenceRows returns a row for each lock of h. The token is that of the outermost wrapper, which
// may add an offset after a change of backend.
func fenceRows(h core.Handle, resource string) ([]FenceRow, error) {
	inner := h
	for {
		switch found := inner.(type) {
		case *handle:
			token := h.Token()
			if found.Token() == 0 { // An offset would give all holders the same token.
				token = 0
			}
			row, err := newFenceRow(found.hold.mode, token, resource)
			return []FenceRow{row}, err
		case core.Composite:
			return memberFenceRows(found.Handles(), resource)
		case interface{ Unwrap() core.Handle }:
			inner = found.Unwrap()
		default:
			return nil, fmt.Errorf("%w: a %T does not say whether it is exclusive; a wrapper needs an Unwrap method", errors.ErrUnsupported, inner)
		}
	}
}

func memberFenceRows(members []core.Handle, resource string) (all []FenceRow, err error) {
	if len(members) == 0 {
		return nil, errclass.Invalid("the handle holds no lock")
	}
	for _, member := range members {
		rows, err := fenceRows(member, resource)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return all, nil
}

// newFenceRow returns the row for a hold of m with that token, or an error if such a hold cannot be fenced.
func newFenceRow(m *lockMode, token uint64, resource string) (FenceRow, error) {
	switch {
	case m.kind == core.KindSemaphore, m.shared:
		return FenceRow{}, errclass.Invalid("readers and permits are held together, and would reject each other; use a lock or a writer")
	case token == 0:
		return FenceRow{}, errclass.Invalid("the hold has no fencing token; on PostgreSQL let the role use the token sequence, and on files lock a name instead of a path")
	}
	// The ID says "lock" for the writer of a reader-writer lock too. The two share the row, because some key
	// schemes of PostgreSQL make them one object.
	id := sha256.Sum256(fmt.Appendf(nil, "lock %d %s%s", len(m.name), m.name, resource))
	return FenceRow{
		ID:       hex.EncodeToString(id[:]),
		Resource: fenceLabel(resource),
		LockName: fenceLabel(m.name),
		Token:    fmt.Sprintf("%020d", token),
	}, nil
}

// fenceLabel returns the beginning of a name, escaped as in Go.
func fenceLabel(name string) string {
	const maxBytes = 255
	quoted := strconv.QuoteToASCII(name[:min(len(name), maxBytes)])
	escaped := quoted[1 : len(quoted)-1]
	return escaped[:min(len(escaped), maxBytes)]
}
