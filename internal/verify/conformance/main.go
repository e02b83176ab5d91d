// Conformance runs the suite of core/locktest against the backend in DISTLOCK_URL, below a fresh prefix, and prints a
// report without secrets. It exits with 1 if a case fails, and with 2 if the suite cannot start.
//
// It uses the caller's own login and network. That is why it is a program: no "go test" starts it by accident.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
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
	passed, err := run(context.Background(), os.Getenv("DISTLOCK_URL"), *cases)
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
	fmt.Fprintf(os.Stderr, "Testing in %s. The whole suite sends about %d requests, and takes 3 to 20 minutes.\n", s.place, requests)
	r := &report{options: s.options, selection: cases, began: time.Now()}
	if err := check(ctx, s.url, r); err != nil {
		r.refusal = core.Explain(err).Class
		r.print(os.Stdout)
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
	r.succeeded = suite.Run() == nil
	output, err := os.ReadFile(log.Name())
	if err != nil {
		return false, err
	}
	r.count(string(output))
	fmt.Fprintf(os.Stderr, "You can now delete what is left in %s.\nThe log %s may name your hosts. This report does not:\n\n", s.place, log.Name())
	r.print(os.Stdout)
	return r.passed(), nil
}

// check does what distlock doctor does, so that a wrong login fails once and not in every case.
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
	r.server = found.Facts["version"]
	for _, warning := range found.Warnings {
		fmt.Fprintf(os.Stderr, "warning: %q\n", warning)
	}
	return nil
}
