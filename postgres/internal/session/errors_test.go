package session

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
)

// Errors are transient if a pooler cannot reach its server, if the server is full, or if an
// administrator has cancelled the statement.
func TestTransientErrors(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]bool{"08P01": true, CodeCancelled: true, CodeTooManyConnections: true, codeAdminShutdown: true, CodeNoPrivilege: false, "28P01": false} {
		if err := Unavailable(&pgconn.PgError{Code: code}); Transient(err) != want {
			t.Errorf("%s: Transient returned %t; want %t", code, !want, want)
		}
	}
}

// PgBouncer has one code for mistakes and for outages.
func TestErrorsOfAPooler(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]core.ErrorClass{
		"password authentication failed": core.Denied, "no such database: app": core.Misconfigured,
		"unsupported startup parameter: x": core.Misconfigured, "server conn crashed?": core.Unreachable,
	} {
		err := Unavailable(&pgconn.PgError{Code: "08P01", Message: message})
		if class := core.Explain(err).Class; class != want || Transient(err) != (want == core.Unreachable) {
			t.Errorf("%s: the class is %q; want %q", message, class, want)
		}
	}
}
