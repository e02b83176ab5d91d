//go:build unix

package upgradetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// Three runners share a crontab, and the one that runs the job is killed in each slot. The tool of the
// last release starts the same job beside them, and takes the slots that it is left alone with.
func TestNightlyRunnersUnderKills(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	tools := buildBoth(t, release.Last(), toolFolder)
	var all sync.WaitGroup // The subtests mostly wait for the clock, so -parallel must not limit them.
	defer all.Wait()
	for _, name := range []string{"file", "postgres", "redis"} {
		all.Go(func() {
			t.Run(name, func(t *testing.T) {
				b := backends.Named(name)
				s := &cronSite{t: t, dir: t.TempDir(), url: b.New(t, backends.Config{}).URL, tools: tools, runners: map[string]*exec.Cmd{}}
				if name == "redis" {
					s.url = b.WithLease(s.url, 5*time.Second)
				}
				s.run()
			})
		})
	}
}

// slotScript notes each attempt in the file of its slot, and finishes when the test allows that host to.
const slotScript = `echo $HOST >>$DISTLOCK_SLOT; until test -e $DISTLOCK_SLOT.$HOST; do sleep 0.1; done; echo $DISTLOCK_SLOT >>finished`

type cronSite struct {
	t        *testing.T
	dir, url string
	tools    map[version]string
	runners  map[string]*exec.Cmd // by host
	hosts    int                  // how many runners were started
}

func (s *cronSite) start(host, tool string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), tool, args...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "DISTLOCK_URL="+s.url, "CRON_TZ=UTC", "HOST="+host)
	require.NoError(s.t, cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() })
	return cmd
}

func (s *cronSite) startRunners() {
	for len(s.runners) < 3 {
		s.hosts++
		host := strconv.Itoa(s.hosts)
		s.runners[host] = s.start(host, s.tools[now], "cron", "crontab")
	}
}

func (s *cronSite) startOld() *exec.Cmd {
	return s.start("old", s.tools[before], "run", "--once-per=1m", "job", "--", "sh", "-c", slotScript)
}

func (s *cronSite) kill(host string) {
	require.NoError(s.t, s.runners[host].Process.Kill())
	_ = s.runners[host].Wait()
	delete(s.runners, host)
}

func (s *cronSite) write(name, text string) {
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

// lines waits until a file has n lines, and returns them.
func (s *cronSite) lines(name string, n int) (lines []string) {
	require.Eventually(s.t, func() bool {
		text, _ := os.ReadFile(filepath.Join(s.dir, name))
		lines = strings.Fields(string(text))
		return len(lines) >= n
	}, 2*time.Minute, 50*time.Millisecond, "%s must have %d lines", name, n)
	require.Len(s.t, lines, n, name)
	return lines
}

func (s *cronSite) run() {
	const kills = 3 // in each slot
	s.write("crontab", "# distlock: job\n* * * * * "+slotScript)
	first := time.Now().UTC().Truncate(time.Minute).Add(time.Minute)
	time.Sleep(time.Until(first))
	s.runners["old"] = s.startOld()
	var slots []string
	for minute := range 3 {
		slot := first.Add(time.Duration(minute) * time.Minute).Format(time.RFC3339)
		slots = append(slots, slot)
		for attempt := range kills {
			s.kill(s.lines(slot, attempt+1)[attempt])
			s.startRunners()
		}
		attempts := kills + 1
		host := s.lines(slot, attempts)[kills]
		old := s.startOld()
		if minute == 1 { // The old tool takes over, and new runners stand by for it.
			for other := range s.runners {
				if other != host {
					s.kill(other)
				}
			}
			s.kill(host)
			attempts++
			host = s.lines(slot, attempts)[attempts-1]
			require.Equal(s.t, "old", host)
			s.startRunners()
		}
		s.write(slot+"."+host, "")
		require.NoError(s.t, old.Wait())
		require.Equal(s.t, slots, s.lines("finished", len(slots)))
		defer s.lines(slot, attempts) // No attempt may have followed by the end of the test.
	}
	for _, tool := range s.tools {
		run(s.t, ".", tool, "jobs", "--backend", s.url, "--check")
		require.Equal(s.t, len(slots), strings.Count(run(s.t, ".", tool, "jobs", "--backend", s.url, "--history", "job"), "succeeded"))
	}
}

// A runner of a release with a crontab and two of today share a file. The one that runs the job is killed
// in each slot, and replaced by one of its version.
func TestNightlyRunnersOfTwoReleases(t *testing.T) {
	seed := locktest.Nightly(t)
	t.Parallel()
	for _, commit := range chosen(seed, since(release.FirstWithCrowds)) {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			shareCrontabWith(t, commit)
		})
	}
}

func shareCrontabWith(t *testing.T, commit string) {
	tools := buildBoth(t, commit, toolFolder)
	s := &cronSite{t: t, dir: t.TempDir(), url: backends.Named("postgres").New(t, backends.Config{}).URL, runners: map[string]*exec.Cmd{}}
	versions := map[string]version{"old": before, "a": now, "b": now}
	start := func(host string) { s.runners[host] = s.start(host, tools[versions[host]], "cron", "crontab") }
	s.write("crontab", "* * * * * "+slotScript) // Both must give the line one name.
	begin := time.Now().UTC().Truncate(time.Minute).Add(time.Minute)
	time.Sleep(time.Until(begin))
	var slots []string
	for minute, first := range []string{"old", "a", "old"} {
		for host := range s.runners {
			s.kill(host)
		}
		start(first)
		slot := begin.Add(time.Duration(minute+1) * time.Minute).Format(time.RFC3339)
		slots = append(slots, slot)
		s.lines(slot, 1)
		for host, v := range versions {
			if v != versions[first] {
				start(host)
			}
		}
		s.kill(first)
		second := s.lines(slot, 2)[1]
		start(first)
		s.write(slot+"."+second, "")
		require.Equal(t, slots, s.lines("finished", len(slots)))
		require.Eventually(t, func() bool {
			return strings.Contains(run(t, ".", tools[now], "jobs", "--backend", s.url), "succeeded")
		}, time.Minute, 100*time.Millisecond)
		defer s.lines(slot, 2) // No attempt may have followed by the end of the test.
	}
	for _, tool := range tools {
		run(t, ".", tool, "jobs", "--backend", s.url, "--check")
	}
}
