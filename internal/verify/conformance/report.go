//go:build unix

package main

import (
	"cmp"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A report is the result of a run. It prints no host and no value from the URL, so users can publish it.
type report struct {
	backend   string          // "" if the URL could not be opened
	server    string          // the fact "version" of the check
	options   []string        // see scope
	untested  []string        // options and features that the suite leaves out
	warnings  []string        // of the check; they may name hosts, so the report only counts them
	selection string          // the flag -run
	began     time.Time       // of the run
	refusal   core.ErrorClass // of the check, if that has failed
	reason    string          // of a refusal as unsupported; see scope.publishable

	stopped   bool                // by a signal
	succeeded bool                // the suite has exited with 0
	cases     map[string][]string // the names, by PASS, FAIL or SKIP
}

// count reads the output of the suite. A group counts as a case only if it has failed without one, as after a crash.
func (r *report) count(output string) {
	r.cases = make(map[string][]string)
	var failedGroups []string
	for _, m := range regexp.MustCompile(`(?m)^\s*--- (PASS|FAIL|SKIP): `+suiteName+`/(\w+)(/[\w-]+)? \(`).FindAllStringSubmatch(output, -1) {
		if result := m[1]; m[3] != "" {
			r.cases[result] = append(r.cases[result], m[2]+m[3])
		} else if result == "FAIL" {
			failedGroups = append(failedGroups, m[2]+"/")
		}
	}
	for _, group := range failedGroups {
		if !slices.ContainsFunc(r.cases["FAIL"], func(name string) bool { return strings.HasPrefix(name, group) }) {
			r.cases["FAIL"] = append(r.cases["FAIL"], group)
		}
	}
}

func (r *report) passed() bool { return r.succeeded && len(r.cases["PASS"]) > 0 }

// verdict returns the result in a few words, which say no more than was tested.
func (r *report) verdict() string {
	switch {
	case r.stopped:
		return "stopped"
	case r.refusal == core.Unsupported:
		return "REFUSED"
	case r.cases == nil:
		return "NOT STARTED"
	case !r.passed():
		return "FAILED"
	}
	verdict := "passed"
	if len(r.untested) > 0 || r.selection != "" {
		verdict += " in part"
	}
	if len(r.warnings) > 0 {
		verdict += " WITH WARNINGS"
	}
	return verdict
}

func (r *report) print(w io.Writer) {
	const maxNames = 20
	fmt.Fprintf(w, "distlock conformance: %s after %v\n", r.verdict(), time.Since(r.began).Round(time.Second))
	fmt.Fprintf(w, "commit   %.12s, %s %s/%s\n", commit(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
	fmt.Fprintf(w, "backend  %s, server %.60q\n", cmp.Or(r.backend, "unknown"), cmp.Or(r.server, "unknown; please add its name and version"))
	if r.cases == nil { // The parameters of a wrong URL may be parts of a password.
		fmt.Fprintf(w, "check    %s\n", cmp.Or(r.refusal, "did not finish"))
		if r.reason != "" {
			fmt.Fprintf(w, "reason   %.300q\n", r.reason)
		}
		return
	}
	fmt.Fprintf(w, "options  %s\n", cmp.Or(strings.Join(r.options, " "), "none"))
	if len(r.untested) > 0 {
		fmt.Fprintf(w, "untested %s\n", strings.Join(r.untested, " "))
	}
	if len(r.warnings) > 0 {
		fmt.Fprintf(w, "warnings %d of \"distlock doctor\", printed above; no case tests their risks\n", len(r.warnings))
	}
	if r.selection != "" {
		fmt.Fprintf(w, "only     %s\n", r.selection)
	}
	failed := r.cases["FAIL"]
	fmt.Fprintf(w, "cases    %d passed, %d failed, %d skipped as repetitions or not applicable\n", len(r.cases["PASS"]), len(failed), len(r.cases["SKIP"]))
	if r.stopped {
		fmt.Fprintln(w, "         these numbers are incomplete, and the log may show failures")
	}
	for _, name := range failed[:min(len(failed), maxNames)] {
		fmt.Fprintf(w, "failed   %s\n", name)
	}
}

// commit returns that of the clone in which the program runs.
func commit() string {
	out, _ := exec.Command("git", "rev-parse", "HEAD").Output()
	return cmp.Or(strings.TrimSpace(string(out)), "unknown")
}
