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

// Check implements redis.Provider.Check. It examines the deployment, and turns the findings into a report.
func Check(ctx context.Context, p *Provider) (*core.Report, error) {
	r := &HealthCheck{Facts: make(map[string]string), mode: "standalone"}
	if err := r.checkDeployment(ctx, p); err != nil {
		return nil, p.explain.DiagnoseContext(ctx, err)
	}
	waiters := "poll"
	if r.messagesArrive {
		waiters = "are woken by messages"
	}
	maps.Copy(r.Facts, map[string]string{
		"version": cmp.Or(r.Version, "unknown"),
		"mode":    r.mode,
		"servers": strconv.Itoa(r.Servers),
		"waiters": waiters,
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
	Version        string // "" if INFO is not permitted
	mode           string // "standalone", "sentinel" or "cluster"
	Servers        int    // how many were examined
	messagesArrive bool   // pub/sub works, so waiters need not poll
	crash          string // what a server may forget in a crash, "" if nothing
	failover       string // what a failover does; on a cluster how long it may take, or "" if no master has a replica
	Eviction       string // the policy of a server that may evict, or ""
	Forgets        bool   // some server is not known to have an append-only file

	// From the last reply to INFO:
	aofEnabled      string // "1" if the server has an append-only file, "0" if not, "" if unknown
	hasReplicas     bool
	clusterDisabled bool // the server is known to be in no cluster
	hasHistory      bool // the server would show which master it has replaced
}

// checkDeployment asks every master about itself, and tries a lock and a message.
func (h *HealthCheck) checkDeployment(ctx context.Context, p *Provider) error {
	if p.engine.Context().Err() != nil {
		return core.ErrClosed
	}
	if err := h.checkMasters(ctx, p); err != nil {
		return err
	}
	if err := checkLocking(ctx, p); err != nil {
		return err
	}
	if err := h.checkFailover(ctx, p); err != nil {
		return err
	}
	h.checkSentinels(ctx, p)
	return h.checkMessages(ctx, p)
}

// checkMasters finds out the mode of the deployment, and checks the settings of every master.
func (h *HealthCheck) checkMasters(ctx context.Context, p *Provider) error {
	clusterClient := p.Servers.Clustered()
	if clusterClient {
		h.mode = "cluster"
	}
	masters, err := p.Servers.Masters(ctx)
	if err != nil {
		return err
	}
	for _, master := range masters {
		h.Servers++
		if err := h.CheckServer(ctx, p, master); err != nil { // This sets h.clusterDisabled.
			return err
		}
		// go-redis has two clients for Sentinel. That of NewFailoverClient has a placeholder as its address, and
		// that of NewFailoverClusterClient is a cluster client whose only master is in no cluster.
		failoverClient := master.Options().Addr == wire.FailoverAddr
		failoverClusterClient := clusterClient && h.clusterDisabled && len(masters) == 1
		if failoverClient || failoverClusterClient {
			h.recordSentinelMode(p)
		}
		if clusterClient && !h.clusterDisabled {
			h.checkNodeTimeout(ctx, p.Servers, master, p.opts.Lease)
		}
		h.checkCrash(ctx, p, master)
	}
	return nil
}

// recordSentinelMode records that Sentinel names the master, and warns if only go-redis follows the sentinels.
func (h *HealthCheck) recordSentinelMode(p *Provider) {
	h.mode = "sentinel"
	providerFollowsSentinels := p.recentReleases != nil
	if !providerFollowsSentinels {
		h.Warnf("the failover client believes one sentinel, and may use the old master for some seconds after a planned failover; a provider that Open makes listens to all")
	}
}

// checkCrash records what a crash of the master would do to locks.
func (h *HealthCheck) checkCrash(ctx context.Context, p *Provider, master *goredis.Client) {
	switch {
	case p.opts.Failover != nil:
		h.crash = "ends all holds, and pauses grants"
	case p.opts.Quarantine:
		h.crash = "costs a lease without new locks"
	default:
		h.checkPersistence(ctx, p.Servers, master)
	}
}

// checkSentinels adds the warnings about the sentinels, if the provider's own client watches any.
func (h *HealthCheck) checkSentinels(ctx context.Context, p *Provider) {
	if sentinels, ok := p.ownClient.(interface {
		Warnings(context.Context) []string
	}); ok {
		h.Warnings = append(h.Warnings, sentinels.Warnings(ctx)...)
	}
}

const sentinelAdvice = "Sentinel watches this server, and this address does not name the sentinels. A failover has two masters for about 10 s, " +
	"and a proxy that accepts both gives two holders, even with the option failover; " +
	"use redis+sentinel://host1,host2,host3/NAME, or let the proxy ask the sentinels, as docs/haproxy/sentinel.cfg does"

// checkFailover records what a failover would do to locks, except on a cluster.
func (h *HealthCheck) checkFailover(ctx context.Context, p *Provider) error {
	if p.Servers.Clustered() {
		return nil
	}
	// Sentinel may watch a server that the client reaches by a plain address.
	hiddenSentinels := h.mode != "sentinel" && p.hasSentinels(ctx)
	if hiddenSentinels {
		h.Advice = append(h.Advice, sentinelAdvice)
	}
	if protection := p.opts.Failover; protection != nil {
		h.failover = protection.Describe(p.opts.Follows)
		_, err := protection.Check(ctx, &h.Report)
		return err
	}

	h.failover = h.describeUnprotectedFailover(p, hiddenSentinels)
	if p.hasMarker(ctx) { // Another process has used the option Failover, which this one lacks.
		driver.WarnOfMarker(&h.Report, "DEL "+p.MarkerKey())
	}
	return nil
}

// describeUnprotectedFailover says for how long a failover may give two holders without the option Failover.
// hiddenSentinels says that Sentinel watches the server, although the client does not ask the sentinels.
func (h *HealthCheck) describeUnprotectedFailover(p *Provider, hiddenSentinels bool) string {
	checksAddress := p.opts.Follows // The provider checks periodically whether its address leads to a new master.
	switch {
	case h.mode == "sentinel":
		return "may give two holders, until a sentinel tells the first of the new master; see the option failover"
	case checksAddress && !h.hasHistory:
		return driver.DescribeUnlimitedOverlap("INFO does not show master_replid2, by which a check of the address would recognize the new one")
	case checksAddress && hiddenSentinels:
		return "may give two holders, until Sentinel demotes the former master, or else until two checks of the address (every 20 to 25 s) " +
			"have reached the new one; see the option failover"
	default:
		return p.opts.Failover.Describe(checksAddress) // A nil Failover gives the text that all backends share.
	}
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
	return p.Servers.Call(ctx, p.Servers.Plain(c.Keys[script.TokenKey], "del", c.Keys[script.TokenKey]))
}

// CheckServer sends INFO to one server, records its version, persistence and eviction policy, and warns of what
// does not suit locks. A server that refuses INFO gets a warning, and is assumed to forget and to evict keys.
func (h *HealthCheck) CheckServer(ctx context.Context, p *Provider, c *goredis.Client) error {
	call, err := p.Servers.Command(ctx, c, "info")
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
	h.aofEnabled = InfoField(info, "aof_enabled")
	h.Forgets = h.Forgets || h.aofEnabled != "1"
	h.hasReplicas = InfoField(info, "slave0") != ""
	h.hasHistory = InfoField(info, "master_replid2") != ""
	h.clusterDisabled = InfoField(info, "cluster_enabled") == "0"

	if tooOld(h.Version) {
		h.Warnf("the version %s is older than 6.0, with which this is tested", h.Version)
	}
	if role := InfoField(info, "role"); role != "" && role != "master" {
		h.Warnf("the server is a %s: it refuses locks; connect to the master, through Sentinel or the cluster", role)
	}
	h.checkEviction(ctx, p, c, info)
	if InfoField(info, "cluster_enabled") == "1" && !p.Servers.Clustered() {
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
func (h *HealthCheck) checkPersistence(ctx context.Context, servers *wire.Deployment, c *goredis.Client) {
	var fsync, noFsyncOnRewrite string // "" if unknown
	if h.aofEnabled == "1" {
		fsync, _ = ConfigGet(ctx, servers, c, "appendfsync")
		noFsyncOnRewrite, _ = ConfigGet(ctx, servers, c, "no-appendfsync-on-rewrite")
	}
	delaysFsync := fsync != "" && fsync != "always"
	mayLoseWrites := h.aofEnabled == "0" || delaysFsync || noFsyncOnRewrite == "yes"
	unknown := fsync == "" || noFsyncOnRewrite == ""
	switch {
	case mayLoseWrites:
		h.crash = "may end holds and grant them again; quarantine=true in all processes, or appendonly yes and appendfsync always, prevents that"
	case unknown: // A finding about another master takes precedence.
		h.crash = cmp.Or(h.crash, "is not known to leave all holds; quarantine=true in all processes sees to it that none is granted again")
	}
}

// checkNodeTimeout records how long a cluster takes to replace a master, and warns if the lease is too short to
// outlast that.
func (h *HealthCheck) checkNodeTimeout(ctx context.Context, servers *wire.Deployment, c *goredis.Client, lease time.Duration) {
	if !h.hasReplicas {
		return
	}
	const name = "cluster-node-timeout"
	setting, _ := ConfigGet(ctx, servers, c, name)
	ms, err := strconv.ParseInt(setting, 10, 64)
	if err != nil {
		h.failover = cmp.Or(h.failover, "is not known to end within the lease: "+name+" cannot be read without the right to CONFIG GET")
		return
	}

	// A node is pinged after half of the timeout at the latest, and suspected a whole timeout later. The election
	// takes up to a second more.
	outage := time.Duration(ms)*time.Millisecond*3/2 + time.Second
	h.failover = fmt.Sprintf("takes about %v", outage)

	// A hold is renewed after a third of its lease, so it outlasts an outage of two thirds.
	neededLease := outage * 3 / 2
	if lease < neededLease {
		roundedUp := (neededLease + time.Second - 1).Truncate(time.Second)
		h.Warnf("%s is %d ms, so replacing a master that has failed takes about %v, and holds with a lease of %v may be lost meanwhile; lower it, or set a lease of at least %v",
			name, ms, outage, lease, roundedUp)
	}
}

// ConfigGet returns one setting of a server, or "" if the server does not report it.
func ConfigGet(ctx context.Context, servers *wire.Deployment, c *goredis.Client, name string) (string, error) {
	call, err := servers.Command(ctx, c, "config", "get", name)
	if settings, resp3 := call.Result.(map[any]any); resp3 {
		value, _ := settings[name].(string)
		return value, nil
	}
	return call.Reply().Text(1), err
}

// versionOf returns the version in a reply to INFO. Any other program than Redis has its name in front; the version
// of Redis that it reports says little.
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

// checkMessages checks whether a pub/sub message to this process arrives. Waiters can poll instead, so a server
// without pub/sub gets only a warning.
func (h *HealthCheck) checkMessages(ctx context.Context, p *Provider) error {
	channel := p.channel(p.id) + ":check"
	sub := p.Servers.Client.Subscribe(ctx, channel)
	defer sub.Close()
	if _, err := sub.ReceiveTimeout(ctx, p.opts.Timeout); err != nil { // the confirmation of SUBSCRIBE
		return h.warnIfRefused(p, "SUBSCRIBE", err)
	}
	if err := p.Servers.Call(ctx, p.Servers.Plain(channel, "publish", channel, "?")); err != nil {
		return h.warnIfRefused(p, "PUBLISH", err)
	}
	msg, err := sub.ReceiveTimeout(ctx, time.Second)
	if _, arrived := msg.(*goredis.Message); arrived {
		h.messagesArrive = true
		return nil
	}
	var netErr interface{ Timeout() bool }
	if errors.As(err, &netErr) && netErr.Timeout() {
		h.Warnf("a message to ourselves did not arrive within a second, so waiters poll; is there a proxy that does not pass messages on?")
	}
	return nil
}

// warnIfRefused turns the refusal of a pub/sub command into a warning. It returns any other error.
func (h *HealthCheck) warnIfRefused(p *Provider, command string, err error) error {
	if goredis.IsPermissionError(err) {
		h.Warnf("%s is not permitted, so waiters poll; grant the channels %s* and that command", command, p.channel(""))
		return nil
	}
	// Locks have just worked, and proxies have their own texts for a command that they lack.
	if _, replied := errors.AsType[goredis.Error](err); replied || errors.Is(err, io.EOF) {
		h.Warnf("the server or its proxy refuses %s, so waiters poll; allow that command for quicker hand-overs", command)
		return nil
	}
	return err
}
