package main

import (
	"strings"
	"testing"
)

func TestWatchReportsChanges(t *testing.T) {
	url := newLockDir(t)
	lines := start(t, url, "ls", "--watch", "--interval", "5ms", "--json")
	lines.expect(lines.out, "[]")
	table := start(t, url, "ls", "--watch", "--interval", "5ms")
	if line := <-table.out; !strings.HasSuffix(line, "  nothing is held") {
		t.Errorf("ls --watch prints %q", line)
	}
	holder := start(t, url, "run", "nightly report", "--", self(t), asHolder)
	holder.expect(holder.out, "holding nightly report ")
	lines.expect(lines.out, `[{"name":"nightly report","kind":"lock",`)
	table.find(table.out, "NAME")
	table.expect(table.out, `"nightly report"`)
	holder.release()
	// A poll may have seen the holder between two of its steps.
	lines.find(lines.out, "[]")
	table.find(table.out, "20")
	runTool(t, url, 64, "ls", "--watch", "--interval", "0s")
}
