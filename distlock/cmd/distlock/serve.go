package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/web"
)

// serveCommand has the flags of distlock serve.
type serveCommand struct {
	listen string
	web.Options
}

func newServeCommand() *serveCommand {
	return &serveCommand{Interval: 3 * time.Second, BilledInterval: time.Minute, Timeout: 5 * time.Second}
}

func newServe(flag *string) *cobra.Command {
	c := newServeCommand()
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Serve a status page and metrics of the jobs and locks",
		Long: `Serve the state of the jobs and locks over HTTP, until SIGINT or SIGTERM:

  /          a page that shows first what needs attention
  /metrics   metrics for Prometheus
  /healthz   200 while the server runs, whatever the backend does

The server only reads, and no lock or job depends on it. It has no logins, so it
listens on loopback by default, and there answers only requests for localhost. To
share the page, put a proxy with logins in front of it. If the proxy passes on the
name that the browser has asked for, give that name to --allow-host.

On a bucket or DynamoDB, which bill each request, --interval is 1m by default.

Exit codes:
  0    a signal has ended the server
  64   the command line or the URL is invalid
  70   any other error, such as an address that is in use`,
		Example: `  distlock serve
  distlock serve --allow-host jobs.example.com
  distlock serve --listen :9790`,
		Args: cobra.MatchAll(cobra.NoArgs, func(cmd *cobra.Command, _ []string) error { return c.check(cmd) }),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("interval") {
				c.BilledInterval = c.Interval
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			context.AfterFunc(ctx, stop) // A second signal ends the program at once.
			return web.ListenAndServe(ctx, c.listen, *flag, c.Options, func(url string) { output.Warnf("serving on %s", url) })
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&c.listen, "listen", "127.0.0.1:9790", "`ADDRESS` as host:port; without a host, all interfaces")
	f.StringSliceVar(&c.Hosts, "allow-host", nil, "answer requests for this `NAME` and for localhost, and no others; may be repeated")
	f.Var(duration.Flag(&c.Interval, c.Interval), "interval", "leave the backend alone for `DURATION` after each read")
	f.Var(duration.Flag(&c.Timeout, c.Timeout), "timeout", "report the backend as down if it is silent for `DURATION`")
	return cmd
}

func (c *serveCommand) check(cmd *cobra.Command) error {
	_, port, err := net.SplitHostPort(c.listen)
	if err == nil {
		_, err = net.LookupPort("tcp", port)
	}
	switch {
	case err != nil || port == "":
		return fmt.Errorf("--listen is %q; it must be a host and a port, such as 127.0.0.1:9790", c.listen)
	case cmd.Flags().Changed("allow-host") && len(c.Hosts) == 0:
		return web.CheckHosts([]string{""})
	case c.Interval <= 0:
		return errors.New("--interval must be longer than 0")
	case c.Timeout <= 0:
		return errors.New("--timeout must be longer than 0")
	}
	return web.CheckHosts(c.Hosts)
}
