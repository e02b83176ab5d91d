package kubernetes

import (
	"errors"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
)

func TestAConnectionThatIsClosedAtOnceHasAFix(t *testing.T) {
	err := new(client).transportError(request{}, errors.New("http: server closed idle connection"))
	if e := core.Explain(err); e.Class != core.Unreachable || !strings.HasPrefix(e.Fix, "the server closed the connection") {
		t.Errorf("the class is %q, and the fix %q", e.Class, e.Fix)
	}
}
