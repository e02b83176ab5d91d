//go:build unix

package testenv

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// cockroachFamily has no image and no package of its own: its licence is for whoever names one to
// accept. The image's own entry point takes the same arguments, but begins with a shell.
var cockroachFamily = family{
	name:       "CockroachDB",
	servers:    []string{"cockroach"},
	binVar:     CockroachBinVar,
	imageVar:   CockroachImageVar,
	entrypoint: []string{"/cockroach/cockroach"},
	advice:     "set " + CockroachBinVar + " or " + CockroachVar,
}

// Cockroach is a private CockroachDB server of one node, whose data are in its memory: it has none
// after a stop.
type Cockroach struct{ Server }

// StartCockroach starts a server that takes every local client as root. The caller must Close it.
func StartCockroach(ctx context.Context) (*Cockroach, error) {
	where, err := choose(ctx, cockroachFamily)
	if err != nil {
		return nil, err
	}
	var c *Cockroach
	err = withPort(func(at reservation) error {
		c = &Cockroach{Server{name: "cockroach", reservation: at}}
		c.ready = c.ping
		if c.launcher, err = launcherFor(where, program{args: func(string) []string {
			return []string{"start-single-node", "--insecure", "--store=type=mem,size=640MiB", "--listen-addr=" + c.Addr(), "--http-addr=127.0.0.1:0"}
		}}); err != nil {
			return err
		}
		if err := c.Start(ctx); err != nil {
			return errors.Join(err, c.Close())
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return c, nil
}

// URL returns what a client connects with, to the database defaultdb.
func (c *Cockroach) URL() string { return "postgres://root@" + c.Addr() + "/defaultdb?sslmode=disable" }

func (c *Cockroach) ping(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, c.URL())
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}
