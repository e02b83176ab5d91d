//go:build unix && (!linux || otherunix)

package child

import (
	"os"
	"testing"
)

func TestTheScanNeedsNoEnvironment(t *testing.T) {
	t.Setenv("PATH", "")
	t.Setenv("COLUMNS", "10")
	if own := subtrees(func(p process) bool { return p.pid == os.Getpid() }); len(own) != 1 {
		t.Errorf("the scan finds %v; want this process, without its ps", own)
	}
}
