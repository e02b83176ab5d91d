package locktest

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// partVariable is the environment variable that names the only part that this process runs.
const partVariable = "DISTLOCK_LOCKTEST_PART"

// runsInParallel reports whether each part should run in its own process. It is false in such a
// process, and if -run names cases within this test.
func runsInParallel(t *testing.T, h Harness) bool {
	_, child := os.LookupEnv(partVariable)
	named := strings.Count(flag.Lookup("test.run").Value.String(), "/") > strings.Count(t.Name(), "/")
	return h.Parallel > 1 && !child && !named
}

// partOf returns the name of the part that has a case: the name of its group, or "group/case" if
// the case waits in its own process.
func partOf(h *Harness, g *group, r *rule) string {
	if h.Waiting > 0 && r.waits && r.skipReason(h, &g.view) == "" {
		return g.name + "/" + r.name
	}
	return g.name
}

// rulesHere returns the rules of a group that this process tests.
func rulesHere(h *Harness, g *group) []rule {
	only, child := os.LookupEnv(partVariable)
	return slices.DeleteFunc(slices.Clone(g.rules), func(r rule) bool { return child && partOf(h, g, &r) != only })
}

// A part is the cases that one child process runs, and their result.
type part struct {
	name string
	out  string
	err  error
	took time.Duration
	done chan struct{}
}

// runParallel runs every part once, in its own process, and reports the results in the suite's
// order. A part that reports nothing has failed.
func runParallel(t *testing.T, h Harness) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatalf("cannot start a process for a group of cases: %v", err)
	}
	all := groups()
	parts := make([][]*part, len(all)) // by group
	var working, waiting []*part
	for i, g := range all {
		for _, r := range g.rules {
			name := partOf(&h, &g, &r)
			if slices.ContainsFunc(parts[i], func(p *part) bool { return p.name == name }) {
				continue
			}
			p := &part{name: name, done: make(chan struct{})}
			parts[i] = append(parts[i], p)
			if name == g.name {
				working = append(working, p)
			} else {
				waiting = append(waiting, p)
			}
		}
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	start := func(parts []*part, n int) {
		queue := make(chan *part, len(parts))
		for _, p := range parts {
			queue <- p
		}
		close(queue)
		for range min(n, len(parts)) {
			workers.Go(func() {
				for p := range queue {
					p.run(t, self)
				}
			})
		}
	}
	// What waits longest starts first: the last groups wait for whole leases.
	slices.Reverse(waiting)
	start(waiting, h.Waiting)
	start(slices.Concat(working[len(working)-1:], working[:len(working)-1]), h.Parallel)
	for i, g := range all {
		t.Run(g.name, func(t *testing.T) {
			for _, p := range parts[i] {
				p.report(t)
			}
		})
	}
}

// run starts the test binary for the part, and waits for it to exit. t is the test that has
// called Run.
func (p *part) run(t *testing.T, self string) {
	defer close(p.done)
	var names []string
	for name := range strings.SplitSeq(t.Name(), "/") {
		names = append(names, "^"+regexp.QuoteMeta(name)+"$")
	}
	args := []string{"-test.v", "-test.run=" + strings.Join(names, "/"), fmt.Sprintf("-test.short=%v", testing.Short())}
	if end, ok := t.Deadline(); ok {
		// The child times out before this process, so that it can print what it waits for.
		args = append(args, fmt.Sprint("-test.timeout=", time.Until(end)*9/10))
	}
	cmd := exec.CommandContext(t.Context(), self, args...)
	cmd.Env = append(os.Environ(), partVariable+"="+p.name)
	start := time.Now()
	out, err := cmd.CombinedOutput()
	p.out, p.err, p.took = string(out), err, time.Since(start).Round(10*time.Millisecond)
}

// report waits for the part, and fails t, the test of its group, unless the part has passed.
func (p *part) report(t *testing.T) {
	t.Helper()
	<-p.done
	switch {
	case p.err != nil || !strings.Contains(p.out, "--- PASS: "+t.Name()+" "):
		t.Errorf("%s, in a child process, after %v: %v\n%s", p.name, p.took, p.err, p.out)
	case testing.Verbose():
		t.Logf("%s, in a child process, in %v:\n%s", p.name, p.took, p.out)
	}
}
