//go:build unix

package upgradetest

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// groupSize is the number of partitions in the program member.
const groupSize = 24

// Members of both versions share a group evenly while each version joins, leaves, crashes and fails.
func TestNightlyRollingUpgradeOfAPartitionGroup(t *testing.T) {
	seed := locktest.Nightly(t)
	for _, commit := range chosen(seed, since(release.FirstWithClouds)) {
		t.Run(commit, func(t *testing.T) { shareGroupWith(t, commit) })
	}
}

func shareGroupWith(t *testing.T, commit string) {
	programs := buildBoth(t, commit, "member")
	t.Run("slow failures", func(t *testing.T) {
		t.Parallel()
		newWorkerGroup(t, programs, backends.Named("file").New(t, backends.Config{}).URL).shareSlowFailures()
	})
	for _, name := range []string{"file", "postgres", "table", "redis"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newWorkerGroup(t, programs, backends.Named(name).New(t, backends.Config{}).URL)
			old := g.start(before, "healthy")
			g.awaitEvenShares(old)
			current := g.start(now, "healthy")
			g.awaitEvenShares(old, current)
			g.awaitMembers(old, current)
			for _, v := range []version{before, now} {
				for _, end := range []func(*process){g.leave, g.kill} {
					third := g.start(v, "healthy")
					g.awaitEvenShares(old, current, third)
					end(third)
					g.awaitEvenShares(old, current)
				}
				broken := g.start(v, "broken")
				g.await("the broken member gets a partition", func(int) bool {
					_, called := g.shares()[broken.Process.Pid]
					return called
				})
				g.awaitEvenShares(old, current)
				g.leave(broken)
			}
		})
	}
}

// shareSlowFailures has the versions take turns at counting the failures of a partition. Today's code appends the length
// of a slow call to the count, and a member never replaces a value that it cannot read.
func (g *workerGroup) shareSlowFailures() {
	locks, err := distlock.Open(g.t.Context(), g.url)
	require.NoError(g.t, err)
	defer locks.Close()
	failures := locks.NewLock(fmt.Sprintf("\x00distlock\x00failures:%.16x", sha256.Sum256([]byte("outbox/0"))))
	read := func() (count uint32, size int) {
		value, err := distlock.ReadValue(g.t.Context(), failures)
		require.NoError(g.t, err)
		stored, err := base64.RawStdEncoding.DecodeString(strings.TrimPrefix(value.Text, "g1 "))
		require.NoError(g.t, err)
		if len(stored) == 0 {
			return 0, 0
		}
		return binary.BigEndian.Uint32(stored), len(stored)
	}
	for _, v := range []version{now, before, now} {
		earlier, _ := read()
		slow := g.start(v, "slow")
		g.await(string(v)+" counts a further failure", func(int) bool {
			count, _ := read()
			return count > earlier
		})
		g.leave(slow)
	}
	_, size := read()
	require.Equal(g.t, 16, size, "the value has the length of the call")
	g.awaitEvenShares(g.start(before, "healthy"), g.start(now, "healthy"))
}

func (g *workerGroup) leave(p *process) {
	require.NoError(g.t, p.orders.Close())
	g.finish(p)
}

// shares returns how many functions run in each process that has called one. The tokens of each partition must grow.
func (g *workerGroup) shares() map[int]int {
	shares := make(map[int]int)
	tokens := make(map[string]uint64)
	for _, s := range g.steps() {
		if s.what == "leave" {
			shares[s.pid]--
			continue
		}
		require.Greater(g.t, s.token, tokens[s.object])
		tokens[s.object] = s.token
		shares[s.pid]++
	}
	return shares
}

func (g *workerGroup) awaitEvenShares(members ...*process) {
	g.t.Helper()
	g.await("the shares are even", func(int) bool {
		shares := g.shares()
		return !slices.ContainsFunc(members, func(p *process) bool { return shares[p.Process.Pid] != groupSize/len(members) })
	})
}

// awaitMembers waits until today's code shows the processes with even shares, as distlock inspect does.
func (g *workerGroup) awaitMembers(members ...*process) {
	g.t.Helper()
	locks, err := distlock.Open(g.t.Context(), g.url)
	require.NoError(g.t, err)
	defer locks.Close()
	for _, p := range members {
		g.await("Members shows "+string(p.version), func(int) bool {
			shown, err := distlock.NewPartitionGroup(locks, "outbox", nil).Members(g.t.Context())
			require.NoError(g.t, err)
			return slices.ContainsFunc(shown, func(m distlock.GroupMember) bool {
				return m.Owner.PID == p.Process.Pid && m.State == "active" && m.Partitions == groupSize/len(members)
			})
		})
	}
}
