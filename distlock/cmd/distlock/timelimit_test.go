package main

import (
	"strings"
	"testing"
)

func TestMaxTimeOfALock(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	x := start(t, url, "run", "--max-time", "100ms", "a", "--", self(t), asHolder)
	x.find(x.errs, "distlock: the command was ended after --max-time 100ms")
	x.wait(82)
	runTool(t, url, 3, "run", "--try", "--max-time", "1h", "a", "--", self(t), asExit, "3")
	for want, flags := range map[string]string{
		"--max-time must be longer":     "--max-time=0",
		"--kill-after must be longer":   "--kill-after=0",
		"--kill-after needs --max-time": "--kill-after=1s",
	} {
		if _, errs := runTool(t, url, 64, "run", flags, "a", "--", "true"); !strings.Contains(errs, want) {
			t.Errorf("%s: distlock says %q, want %q", flags, errs, want)
		}
	}
}
