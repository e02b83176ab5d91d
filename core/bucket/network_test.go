package bucket

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
)

func TestAConnectionThatIsClosedAtOnceHasAFix(t *testing.T) {
	err := NetworkError(&url.Error{Op: "Put", URL: "/lock?sig=secret", Err: errors.New("http: server closed idle connection")})
	if e := core.Explain(err); e.Class != core.Unreachable || !strings.HasPrefix(e.Fix, "the server closed the connection") {
		t.Errorf("the class is %q, and the fix %q", e.Class, e.Fix)
	}
	if strings.Contains(err.Error(), "secret") {
		t.Errorf("the error shows the URL: %v", err)
	}
	if err := NetworkError(nil); err != nil {
		t.Errorf("nil became %v", err)
	}
}
