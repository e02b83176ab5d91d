package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// Check implements redis.Provider.Check.
func Check(ctx context.Context, p *Provider) (*core.Report, error) {
	r := &HealthCheck{Report: core.Report{Facts: make(map[string]string)}, mode: "standalone"}
	if err := r.checkDeployment(ctx, p); err != nil {
		return nil, p.explain.DiagnoseContext(ctx, err)
	}
	maps.Copy(r.Facts, map[string]string{
		"version": cmp.Or(r.Version, "unknown"),
		"mode":    r.mode,
		"servers": strconv.Itoa(r.Servers),
		"waiters": map[bool]string{true: "are woken by messages", false: "poll"}[r.push],
		"crash":   cmp.Or(r.crash, "forgets nothing"),
		"jobs":    r.JobsFact(),
	})
	if r.Eviction != "" {
		r.Facts["eviction"] = r.Eviction
	}
	if r.failover != "" {
		r.Facts["failover"] = r.failover
	}
	return &r.Report, nil
}

// A HealthCheck is what servers report about themselves.
type HealthCheck struct {
	core.Report
	Version  string // "" if INFO is not permitted
	mode     string
	Servers  int
	push     bool   // messages arrive, so waiters need not poll
	aof      string // of the last server: 1 if it has an append-only file, 0 if not, "" if unknown
	crash    string // what a server may forget in a crash, "" if nothing
	replicas bool   // the last server has some
	failover string // what a failover does; on a cluster how long it may take, or "" if no master has a replica
	Eviction string // the policy of a server that may evict, or ""
	Forgets  bool   // some server is not known to have an append-only file

	standalone bool // the last server is known to be in no cluster
	hasHistory bool // the last server would show which master it has replaced
}

// checkDeployment asks every master about itself, and tries a lock and a message.
func (h *HealthCheck) checkDeployment(ctx context.Context, p *Provider) error {
	if p.engine.Context().Err() != nil {
		return core.ErrClosed
	}
	if p.Servers.Clustered() {
		h.mode = "cluster"
	}
	masters, err := p.Servers.Masters(ctx)
	if err != nil {
		return err
	}
	for _, c := range masters {
		h.Servers++
		if err := h.CheckServer(ctx, p, c); err != nil {
			return err
		}
		// NewFailoverClusterClient makes a cluster client whose only master is in no cluster.
		if c.Options().Addr == wire.FailoverAddr || p.Servers.Clustered() && h.standalone && len(masters) == 1 {
			h.mode = "sentinel"
			if p.recent == nil { // The provider does not follow the sentinels itself.
				h.Warnf("the failover client believes one sentinel, and may use the old master for some seconds after a planned failover; a provider that Open makes listens to all")
			}
		}
		if p.Servers.Clustered() && !h.standalone {
			h.checkNodeTimeout(ctx, p.Servers, c, p.opts.Lease)
		}
		switch {
		case p.opts.Failover != nil:
			h.crash = "ends all holds, and pauses grants"
		case p.opts.Quarantine:
			h.crash = "costs a lease without new locks"
		default:
			h.checkPersistence(ctx, p.Servers, c)
		}
	}
	if err := checkLocking(ctx, p); err != nil {
		return err
	}
	if err := h.checkFailover(ctx, p); err != nil {
		return err
	}
	if sentinels, ok := p.own.(interface {
		Warnings(context.Context) []string
	}); ok {
		h.Warnings = append(h.Warnings, sentinels.Warnings(ctx)...)
	}
	return h.checkMessages(ctx, p)
}

const sentinelAdvice = "Sentinel watches this server, and this address does not name the sentinels. A failover has two masters for about 10 s, " +
	"and a proxy that accepts both gives two holders, even with the option failover; " +
	"use redis+sentinel://host1,host2,host3/NAME, or let the proxy ask the sentinels, as docs/haproxy/sentinel.cfg does"

// checkFailover says what a failover would do, except on a cluster.
func (h *HealthCheck) checkFailover(ctx context.Context, p *Provider) error {
	if p.Servers.Clustered() {
		return nil
	}
	hiddenSentinels := h.mode != "sentinel" && HasSentinels(func(args ...any) (any, error) {
		call := p.Servers.Plain("", args...)
		if err := p.Servers.Call(ctx, call); err != nil {
			return nil, err
		}
		return call.Result, nil
	})
	if hiddenSentinels {
		h.Advice = append(h.Advice, sentinelAdvice)
	}
	f := p.opts.Failover
	h.failover = f.Describe(p.opts.Follows)
	if f != nil {
		_, err := f.Check(ctx, &h.Report)
		return err
	}
	switch {
	case h.mode == "sentinel":
		h.failover = "may give two holders, until a sentinel tells the first of the new master; see the option failover"
	case !p.opts.Follows:
	case !h.hasHistory:
		h.failover = driver.DescribeUnlimitedOverlap("INFO does not show master_replid2, by which a check of the address would recognize the new one")
	case hiddenSentinels:
		h.failover = "may give two holders, until Sentinel demotes the former master, or else until two checks of the address (every 20 to 25 s) " +
			"have reached the new one; see the option failover"
	}
	if p.hasMarker(ctx) {
		driver.WarnOfMarker(&h.Report, "DEL "+p.MarkerKey())
	}
	return nil
}

// checkLocking takes and releases a lock whose name nobody else uses.
func checkLocking(ctx context.Context, p *Provider) error {
	c := p.Claimer(core.KindLock, p.CheckName("check "+p.id), 'w', 1)
	claim, err := c.Claim(ctx)
	if err != nil {
		return err
	}
	if err := claim.Release(ctx); err != nil {
		return err
	}
	return p.Servers.Call(ctx, p.Servers.Plain(c.Keys[script.FenceKey], "del", c.Keys[script.FenceKey]))
}

// CheckServer asks one server of a deployment about itself.
func (h *HealthCheck) CheckServer(ctx context.Context, p *Provider, c *goredis.Client) error {
	all := p.Servers
	call, err := all.Command(ctx, c, "info")
	switch {
	case goredis.IsPermissionError(err), ReasonOf(p.explain.Diagnose(err)) == Refused: // A proxy may not have the command.
		h.Forgets = true
		h.Warnf("INFO is not permitted or not supported, so the version and the eviction policy are not known: %s; if you can, grant +info", unknownPolicyRisk)
		h.checkSweep(ctx, p, c, "")
		return nil
	case err != nil:
		return err
	}
	info, _ := call.Result.(string)
	h.Version = versionOf(info)
	h.aof, h.replicas = InfoField(info, "aof_enabled"), InfoField(info, "slave0") != ""
	h.Forgets = h.Forgets || h.aof != "1"
	h.hasHistory = InfoField(info, "master_replid2") != ""
	h.standalone = InfoField(info, "cluster_enabled") == "0"
	if tooOld(h.Version) {
		h.Warnf("the version %s is older than 6.0, with which this is tested", h.Version)
	}
	if role := InfoField(info, "role"); role != "" && role != "master" {
		h.Warnf("the server is a %s: it refuses locks; connect to the master, through Sentinel or the cluster", role)
	}
	h.checkEviction(ctx, p, c, info)
	if InfoField(info, "cluster_enabled") == "1" && !all.Clustered() {
		h.Warnf("the server is part of a cluster and the client is not: locks of other servers' slots fail; use a cluster client, which is mode=cluster in a URL")
	}
	return nil
}

// unknownPolicyRisk is what the guards do not cover on a server that hides its policy.
const unknownPolicyRisk = "locks are safe with noeviction or a volatile policy, but can have two holders with an allkeys policy"

// checkEviction warns of a policy that is unknown or under which locks stop.
func (h *HealthCheck) checkEviction(ctx context.Context, p *Provider, c *goredis.Client, info string) {
	policy := evictionPolicy(info)
	if policy == "" {
		h.Warnf("INFO does not report maxmemory_policy: %s; look the policy up in the settings of your service", unknownPolicyRisk)
	}
	if evictsAnyKey(policy) {
		effect := "locks will stop when the cache is full"
		if p.opts.AllowEviction {
			effect = "with allow_eviction a lock can have two holders when the cache is full"
		}
		h.Warnf("maxmemory-policy is %s: %s, and a job whose value is evicted runs again; set volatile-lru or noeviction", policy, effect)
	}
	if mayEvict(info) {
		h.checkSweep(ctx, p, c, policy)
	}
}

// checkSweep records the policy of a server that may evict, and warns if its guards cannot be swept.
func (h *HealthCheck) checkSweep(ctx context.Context, p *Provider, c *goredis.Client, policy string) {
	h.Eviction = cmp.Or(policy, "unknown")
	if _, _, err := p.scan(ctx, c, "0", ""); goredis.IsPermissionError(err) {
		h.Warnf("SCAN is not permitted, so on this server that may evict, the key of a holder that has died stays until its name is used again; grant +scan")
	}
}

// JobsFact says what a restart does to jobs. Many servers hold only locks, which need no disk, so
// that is a fact and not a warning. INFO does not tell whether a server saves snapshots.
func (h *HealthCheck) JobsFact() string {
	if h.Forgets {
		return "may run again after a restart: without appendonly yes, the server forgets jobs and values, all or those since its last snapshot"
	}
	return "survive a restart, as do values"
}

// checkPersistence finds out whether a server may forget its last holds in a crash. With default
// settings most servers may, so that is a fact and not a warning.
func (h *HealthCheck) checkPersistence(ctx context.Context, all *wire.Deployment, c *goredis.Client) {
	sync, skips := "", ""
	if h.aof == "1" {
		sync, _ = ConfigGet(ctx, all, c, "appendfsync")
		skips, _ = ConfigGet(ctx, all, c, "no-appendfsync-on-rewrite")
	}
	switch {
	case h.aof == "0", sync != "" && sync != "always", skips == "yes":
		h.crash = "may end holds and grant them again; quarantine=true in all processes, or appendonly yes and appendfsync always, prevents that"
	case sync == "" || skips == "":
		h.crash = cmp.Or(h.crash, "is not known to leave all holds; quarantine=true in all processes sees to it that none is granted again")
	}
}

// checkNodeTimeout compares the time in which a cluster replaces a master with the lease. A hold is
// renewed after a third of its lease, so it outlasts an outage of two thirds. A node is pinged
// after half of cluster-node-timeout at the latest and suspected a whole one later; the election
// takes up to a second more.
func (h *HealthCheck) checkNodeTimeout(ctx context.Context, all *wire.Deployment, c *goredis.Client, lease time.Duration) {
	if !h.replicas {
		return
	}
	const name = "cluster-node-timeout"
	setting, _ := ConfigGet(ctx, all, c, name)
	ms, err := strconv.ParseInt(setting, 10, 64)
	if err != nil {
		h.failover = cmp.Or(h.failover, "is not known to end within the lease: "+name+" cannot be read without the right to CONFIG GET")
		return
	}
	takes := time.Duration(ms)*time.Millisecond*3/2 + time.Second
	h.failover = fmt.Sprintf("takes about %v", takes)
	if needed := takes * 3 / 2; lease < needed {
		h.Warnf("%s is %d ms, so replacing a master that has failed takes about %v, and holds with a lease of %v may be lost meanwhile; lower it, or set a lease of at least %v",
			name, ms, takes, lease, (needed + time.Second - 1).Truncate(time.Second))
	}
}

// ConfigGet returns one setting of a server, or "" if the server does not report it.
func ConfigGet(ctx context.Context, all *wire.Deployment, c *goredis.Client, name string) (string, error) {
	call, err := all.Command(ctx, c, "config", "get", name)
	if settings, resp3 := call.Result.(map[any]any); resp3 {
		value, _ := settings[name].(string)
		return value, nil
	}
	return call.Reply().Text(1), err
}

// versionOf returns the version in a reply to INFO. Any other program than Redis has its name in front; the version
// of Redis that it claims says little.
func versionOf(info string) string {
	for _, program := range []string{"valkey", "kvrocks", "dragonfly"} {
		if version := InfoField(info, program+"_version"); version != "" {
			return program + " " + version
		}
	}
	return InfoField(info, "redis_version")
}

// tooOld reports whether a version of Redis is below 6.0, which is the first with ACLs.
func tooOld(version string) bool {
	major, _, _ := strings.Cut(version, ".")
	n, err := strconv.Atoi(major)
	return err == nil && n < 6
}

// checkMessages checks whether a message to this process arrives.
func (h *HealthCheck) checkMessages(ctx context.Context, p *Provider) error {
	channel := p.channel(p.id) + ":check"
	sub := p.Servers.Client.Subscribe(ctx, channel)
	defer sub.Close()
	refused := func(what string, err error) error {
		if goredis.IsPermissionError(err) {
			h.Warnf("%s is not permitted, so waiters poll; grant the channels %s* and that command", what, p.channel(""))
			return nil
		}
		// Locks have just worked, and proxies have their own texts for a command that they lack.
		if _, replied := errors.AsType[goredis.Error](err); replied || errors.Is(err, io.EOF) {
			h.Warnf("the server or its proxy refuses %s, so waiters poll; allow that command for quicker hand-overs", what)
			return nil
		}
		return err
	}
	if _, err := sub.ReceiveTimeout(ctx, p.opts.Timeout); err != nil {
		return refused("SUBSCRIBE", err)
	}
	if err := p.Servers.Call(ctx, p.Servers.Plain(channel, "publish", channel, "?")); err != nil {
		return refused("PUBLISH", err)
	}
	msg, err := sub.ReceiveTimeout(ctx, time.Second)
	var late interface{ Timeout() bool }
	switch _, arrived := msg.(*goredis.Message); {
	case arrived:
		h.push = true
	case errors.As(err, &late) && late.Timeout():
		h.Warnf("a message to ourselves did not arrive within a second, so waiters poll; is there a proxy that does not pass messages on?")
	}
	return nil
}
