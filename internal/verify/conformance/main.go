//go:build unix

// Conformance runs the suite of core/locktest against the backend in DISTLOCK_URL, below a fresh prefix, and prints a
// report without secrets. It exits with 1 if a case fails, and with 2 if the suite cannot start or is stopped.
//
// It uses the caller's own login and network. That is why it is a program: no "go test" starts it by accident.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	_ "github.com/go-sql-driver/mysql" // for mysql: URLs

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/redis"
)

// requests is about how many a run sends with default options. A long test counts them on S3.
const requests = 20_000

func main() {
	if url := os.Getenv(suiteVariable); url != "" {
		serveSuite(url)
	}
	cases := flag.String("run", "", "only the cases that match GROUP/CASE, as for go test")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	passed, err := run(ctx, os.Getenv("DISTLOCK_URL"), *cases)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(2)
	}
	if !passed {
		os.Exit(1)
	}
}

// run writes the report to standard output. All that may name a host or a login goes to standard error, or to the log.
func run(ctx context.Context, url, cases string) (passed bool, err error) {
	if url == "" {
		return false, errors.New("set DISTLOCK_URL to the backend that you want to test")
	}
	s, err := newScope(url, strings.ToLower(rand.Text()[:10]))
	if err != nil {
		return false, err
	}
	fmt.Fprintf(os.Stderr, "Testing in %s. The whole suite sends about %d requests in a few minutes.\n"+
		"Under the write limit of Cloud Storage or R2, it sends twice as many and can take an hour.\n", s.place, requests)
	r := &report{options: s.options, untested: s.ignored, selection: cases, began: time.Now()}
	if s.readOnly {
		r.untested = append(r.untested, "values", "jobs")
		fmt.Fprintln(os.Stderr, "To test values and jobs too, create the schema distlock_test, and add token_sequence=distlock_test.token to the URL.")
	}
	r.server = serverAt(ctx, s.endpoint)
	if err := check(ctx, s.url, r); err != nil {
		r.stopped = ctx.Err() != nil
		reportRefusal(s, r, core.Explain(err))
		return false, err
	}
	log, err := os.CreateTemp("", "distlock-conformance-*.log")
	if err != nil {
		return false, err
	}
	defer log.Close()
	self, err := os.Executable()
	if err != nil {
		return false, err
	}
	suite := exec.CommandContext(ctx, self, "-test.v", "-test.timeout=2h", "-test.run="+strings.TrimSuffix(suiteName+"/"+cases, "/"))
	suite.Env = append(os.Environ(), suiteVariable+"="+s.url)
	suite.Stdout = log
	suite.Stderr = log
	suite.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Its children would go on sending billed requests.
	suite.Cancel = func() error { return syscall.Kill(-suite.Process.Pid, syscall.SIGKILL) }
	fmt.Fprintf(os.Stderr, "The log is %s. Unlike the report, it may name your hosts.\n", log.Name())
	r.succeeded = suite.Run() == nil
	r.stopped = ctx.Err() != nil
	output, err := os.ReadFile(log.Name())
	if err != nil {
		return false, err
	}
	r.count(string(output))
	printCleanup(s)
	for _, warning := range r.warnings {
		fmt.Fprintf(os.Stderr, "warning: %s\n\n", warning)
	}
	r.print(os.Stdout)
	if r.succeeded && len(r.cases) == 0 {
		return false, errors.New("no case matches; try a group such as Lock, Names or Jobs")
	}
	return r.passed(), context.Cause(ctx)
}

func printCleanup(s scope) {
	if s.cleanup != "" {
		fmt.Fprintf(os.Stderr, "To remove what is left in %s, run this on the same server and database, with a login that may:\n\n    %s\n\n", s.place, s.cleanup)
	}
}

// reportRefusal prints the report of a check that has failed.
func reportRefusal(s scope, r *report, why core.BackendError) {
	r.refusal = why.Class
	switch {
	case why.Class == core.Unsupported:
		r.reason = s.publishable(why.Err.Error())
		printCleanup(s)
	case core.IsMistake(&why) && s.table != "":
		fmt.Fprintf(os.Stderr, "If this login may not create %s, have that done, and put %s into the URL of the next run.\n\n", s.place, s.table)
	}
	r.print(os.Stdout)
}

// serverAt returns what the HTTP server at an endpoint calls itself, or "". The check of a bucket has no version.
func serverAt(ctx context.Context, endpoint string) string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, endpoint, nil)
	if err != nil || endpoint == "" {
		return ""
	}
	reply, err := http.DefaultTransport.RoundTrip(request) // It follows no redirect.
	if err != nil {
		return ""
	}
	defer reply.Body.Close()
	return reply.Header.Get("Server")
}

// check connects once, so that a wrong login fails once and not in every case.
func check(ctx context.Context, url string, r *report) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	p, err := open(url, nil)
	if err != nil {
		return err
	}
	defer p.Close()
	activity, _ := core.ActivityOf(p)
	r.backend = activity.Backend
	if redlock, ok := p.(*redis.RedLock); ok {
		if err := redlock.Bootstrap(ctx); err != nil { // Nobody else has this namespace.
			return err
		}
	}
	found, err := distlock.Check(ctx, p)
	if err != nil {
		return err
	}
	version, _, _ := strings.Cut(found.Facts["version"], " (") // A comment may name a host.
	r.server = cmp.Or(version, r.server)
	r.warnings = found.Warnings
	return nil
}
