// Package address asks, over new connections, which server the address of a provider leads to. It implements
// driver.Follower and driver.Primary for a client that the provider owns.
package address

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/sentinel"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// An Address has the connections of one client. Its exported fields are set before the first connection.
type Address struct {
	Options  goredis.Options   // for a check; a copy from before Attach
	Dial     sentinel.DialFunc // for a check
	Explain  server.Explainer
	Provider *server.Provider
	Failover *driver.Failover // or nil

	follow followState
	ages   connAges

	mu      sync.Mutex
	conns   *wire.ConnGroup // of the client
	reached string          // the run_id of the first of conns, or ""
	mixed   bool            // a later one has reached another server
}

// Attach changes the options of the provider's client, so that its connections can be closed. With a Failover,
// each also identifies its server.
func (a *Address) Attach(o *goredis.Options) {
	a.conns = new(wire.ConnGroup)
	dial := o.Dialer
	if dial == nil {
		dial = goredis.NewDialer(o)
	}
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.conns.Add(a.ages.add(c))
	}
	if a.Failover == nil {
		return
	}
	o.MaintNotificationsConfig = NoHandoffs()
	before := o.OnConnect
	o.OnConnect = func(ctx context.Context, c *goredis.Conn) error {
		if before != nil {
			if err := before(ctx, c); err != nil {
				return err
			}
		}
		return a.identify(ctx, c)
	}
}

// NoHandoffs returns the setting by which the driver never moves a connection to another address.
func NoHandoffs() *maintnotifications.Config {
	return &maintnotifications.Config{Mode: maintnotifications.ModeDisabled, EndpointType: maintnotifications.EndpointTypeNone}
}

// identify reads the run ID of the server that a new connection has reached, and reports it to the Failover. It
// also records whether the client's connections may lead to different servers.
func (a *Address) identify(ctx context.Context, c *goredis.Conn) error {
	info, err := c.Info(ctx, "server").Result()
	if err != nil {
		return fmt.Errorf("%w", err) // The driver unwraps the error once.
	}
	runID := server.InfoField(info, "run_id")
	a.mu.Lock()
	if a.reached == "" {
		a.reached = runID
	}
	a.mixed = a.mixed || runID != a.reached || runID == ""
	a.mu.Unlock()
	a.Failover.Connected(runID)
	return nil
}

// LeaveOthers implements driver.Primary. The driver does not say which connection has identified itself, so
// all are closed if one must be.
func (a *Address) LeaveOthers(runID string) {
	a.mu.Lock()
	reachedOther := a.reached != "" && a.reached != runID
	leave := reachedOther || a.mixed
	a.mu.Unlock()
	if leave {
		a.closeConns()
	}
}

// closeConns closes the connections of the client, which then retries and subscribes on new ones.
func (a *Address) closeConns() {
	a.mu.Lock()
	conns := a.conns
	a.conns = new(wire.ConnGroup)
	a.reached = ""
	a.mixed = false
	a.mu.Unlock()
	conns.Close()
}

// ask sends one command over a new connection.
func (a *Address) ask(ctx context.Context, args ...any) (any, error) {
	o := a.Options
	conn, err := a.Dial(ctx, o.Network, o.Addr) // The driver would retry a failure, and print it.
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // The driver does not return when ctx is cancelled.
	defer stop()
	// A minimal client on this one connection does the login.
	o.Dialer = func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	o.PoolSize = 1
	o.DisableIdentity = true
	o.ClientName = ""
	o.MaintNotificationsConfig = NoHandoffs()
	o.ReadBufferSize = 4 << 10
	o.WriteBufferSize = 4 << 10
	client := goredis.NewClient(&o)
	defer client.Close()
	return client.Do(ctx, args...).Result()
}

// Alternative is what to use where the option Failover is refused.
const Alternative = "use RedLock (mode=redlock) on independent servers, or fence the writes"

// Read implements driver.Primary. It reads the server's run ID, failover marker and time over a new connection,
// and fails unless the server is a single master with a run ID.
func (a *Address) Read(ctx context.Context) (driver.Sighting, error) {
	reply, err := a.eval(ctx, "marker_read")
	if err != nil {
		return driver.Sighting{}, err
	}
	fields, _ := reply.([]any)
	fields = append(fields, nil, nil, nil) // Missing fields read as zero.
	ms, _ := fields[0].(int64)
	marker, _ := fields[1].(string)
	info, _ := fields[2].(string)
	runID := server.InfoField(info, "run_id")
	switch {
	case strings.Contains(info, "_mode:cluster"): // redis_mode or server_mode
		err = RefuseCluster()
	case strings.Trim(runID, "0") == "":
		err = errclass.RefuseFailover("INFO has no run_id", Alternative)
	case server.InfoField(info, "role") != "master":
		err = a.Explain(server.ReadOnly, "connect to the master", errors.New("the address leads to a replica"))
	}
	return driver.Sighting{Server: runID, Marker: marker, Now: time.UnixMilli(ms)}, err
}

// RefuseCluster returns the error for the option Failover on a cluster.
func RefuseCluster() error {
	return errclass.RefuseFailover("no one address says which nodes of a cluster are masters", Alternative)
}

// Mark implements driver.Primary.
func (a *Address) Mark(ctx context.Context, seen driver.Sighting, marker string) error {
	_, err := a.eval(ctx, "marker_swap", seen.Server, seen.Marker, marker)
	return err
}

// eval runs a script on the failover marker, over a new connection. If the error shows that the server cannot
// support the option Failover, eval says so.
func (a *Address) eval(ctx context.Context, name string, args ...any) (any, error) {
	s := script.Constants{}.Unguarded(name)
	key := a.Provider.MarkerKey()
	reply, err := a.ask(ctx, append([]any{"eval", s.Source, 2, key, key + ":clock"}, args...)...)
	err = wire.ScriptError(s, err)
	switch {
	case err == nil:
		return reply, nil
	case goredis.HasErrorPrefix(err, "MOVED"), wire.IsCrossSlot(err):
		return nil, RefuseCluster()
	case wire.RefusedCommand(err) == "INFO":
		return nil, errclass.RefuseFailover("the server hides its identity: "+err.Error(), "allow INFO, or "+Alternative)
	}
	return nil, a.Explain.Diagnose(err)
}
