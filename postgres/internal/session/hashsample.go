package session

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A HashSample is a text, and the result of hashtext that the keys of locks rely on.
type HashSample struct {
	Text string
	Hash int32
}

// codeUntranslatable is the error for a character that the database's encoding lacks.
const codeUntranslatable = "22P05"

// check has the server hash the sample text, and returns an error unless the result is the expected one.
// Otherwise keys that this process computes would differ from those of hashtext in SQL. A nil sample checks
// nothing.
func (s *HashSample) check(ctx context.Context, conn *pgconn.PgConn) error {
	if s == nil {
		return nil
	}
	results, err := conn.Exec(ctx, fmt.Sprintf(hashTextSQL, s.Text)).ReadAll()
	if SQLState(err) == codeUntranslatable { // The database's encoding lacks a character of the sample.
		return otherHashError()
	}
	if err != nil {
		return Unavailable(err)
	}
	hasOneValue := len(results) == 1 && len(results[0].Rows) == 1 && len(results[0].Rows[0]) == 1
	if !hasOneValue || string(results[0].Rows[0][0]) != strconv.Itoa(int(s.Hash)) {
		return otherHashError()
	}
	return nil
}

func otherHashError() error {
	return errclass.New(core.Unsupported, errors.New("hashtext has other results here, because the database is not in UTF-8 or the server is big-endian"),
		"set Options.Keys to Raw (keys=raw in a URL), and use the result of select hashtext(name) as the name")
}
