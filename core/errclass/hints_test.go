package errclass_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A backend without TLS parameters gets whole sentences too.
func TestEmptyTLSHints(t *testing.T) {
	for _, text := range []string{"EOF", "x509: unknown authority", "tls: certificate required", "server refused TLS"} {
		if fix := core.Explain(errclass.Network(errors.New(text), core.Refused, errclass.TLSHints{})).Fix; !strings.Contains(fix, "the client's TLS settings") {
			t.Errorf("%s has the fix %q", text, fix)
		}
	}
}

// A race in net/http decides which of these errors a connection gets that the server closes at once.
func TestHTTPNamesAClosedConnection(t *testing.T) {
	hints := errclass.TLSHints{On: "on"}
	for text, closed := range map[string]bool{
		"EOF":                                 true,
		"http: server closed idle connection": true,
		"write: use of closed network connection": true,
		"something else": false,
	} {
		cause := errors.New(text)
		err := errclass.HTTP(cause, hints)
		if e := core.Explain(err); e.Class != core.Unreachable || strings.Contains(e.Fix, "TLS (on)") != closed || !errors.Is(err, cause) {
			t.Errorf("%s has the class %q and the fix %q", text, e.Class, e.Fix)
		}
	}
	if err := errclass.HTTP(nil, hints); err != nil {
		t.Errorf("nil became %v", err)
	}
}
