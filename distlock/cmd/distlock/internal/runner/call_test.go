package runner

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func reportingLine(flags, line string) string {
	return "# distlock: a --on-failure notify --ping-url http://receiver/a " + flags + "\n" + line + "\n"
}

func TestDeathOfAHostIsReportedOnce(t *testing.T) {
	for _, c := range []struct {
		name, flags string
		hosts       int
		restarts    bool
		want        []string // the runs after the death, at 01:15
	}{
		{"standbys", "--attempts 2 --retry-delay 1m", 30, false, []string{"01:15 notify"}},
		{"a restart", "--attempts 2 --retry-delay 1m", 1, true, []string{"01:15 notify"}},
		{"only a host that has failed", "--attempts 2", 2, false, []string{"01:15 notify"}},
		{"attempts are left", "--attempts 3", 2, false, []string{"01:15 false 10m", "01:25 notify"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s *site) {
				s.lease = 10 * time.Second
				text := reportingLine(c.flags, "@hourly false 10m")
				for range c.hosts {
					s.start(text)
				}
				runs, _, _ := s.after(75 * time.Minute)
				runs[1].host.die()
				if c.restarts {
					s.start(text)
				}
				if pings, _ := s.expectRuns(40*time.Minute, c.want...); !slices.Contains(pings, "/a/fail") {
					t.Errorf("the pings are %q", pings)
				}
				s.expectRuns(10*time.Minute, "02:00 false 10m")
			})
		})
	}
}

func TestStoppingRunnerLeavesItsRetryToOthers(t *testing.T) {
	for pause, want := range map[time.Duration][]string{
		0:         {"01:20 true"},
		time.Hour: {"02:10 notify", "02:10 true"},
	} {
		simulate(t, func(_ *testing.T, s *site) {
			r := s.start(reportingLine("--retry-delay 20m", "@hourly false"))
			s.expectRuns(70*time.Minute, "01:00 false")
			r.stop()
			s.expectRuns(pause)
			s.start(reportingLine("--retry-delay 20m", "@hourly true"))
			s.expectRuns(40*time.Minute, want...)
		})
	}
}

func TestStoppingRunnerReportsWhatNobodyRetries(t *testing.T) {
	for _, flags := range []string{"--attempts 3", "--every-host --retry-delay 20m"} {
		simulate(t, func(_ *testing.T, s *site) {
			r := s.start(reportingLine(flags, "@hourly false 15m"))
			s.expectRuns(70*time.Minute, "01:00 false 15m")
			r.stop()
			s.expectRuns(time.Minute, "01:15 notify")
		})
	}
}

func TestOutageIsReportedOnceToEachCommand(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		s.start("DISTLOCK_ON_FAILURE=notify\n0 * * * * a\n0 * * * * b\n# distlock: --on-failure page\n10,11 1 * * * c\n")
		s.after(10 * time.Minute)
		s.refuses.Store(true)
		s.expectRuns(140*time.Minute, "01:05 notify", "01:11 page")
		s.refuses.Store(false)
		s.after(10 * time.Minute)
		s.refuses.Store(true)
		runs, _, _ := s.after(2 * time.Hour)
		if len(runs) != 1 || runs[0].variable("DISTLOCK_EXIT_CODE") != "69" || !strings.Contains(runs[0].variable("DISTLOCK_ERROR"), "permission denied") {
			t.Errorf("the second outage has %d reports, or a wrong one", len(runs))
		}
	})
}

func TestShortOutageOrLongRunIsNotReported(t *testing.T) {
	simulate(t, func(_ *testing.T, s *site) {
		for range 2 {
			s.start(reportingLine("", "@hourly sleep 5h"))
		}
		s.after(10 * time.Minute)
		s.refuses.Store(true)
		s.expectRuns(52 * time.Minute)
		s.refuses.Store(false)
		s.after(2 * time.Minute)
		s.expectRuns(4 * time.Hour)
	})
}

func TestRefusedWritesAreReported(t *testing.T) {
	simulate(t, func(_ *testing.T, s *site) {
		s.start(reportingLine("", "3 0 * * * true"))
		s.readOnly.Store(true)
		s.expectRuns(time.Hour, "00:06 notify")
	})
}

func TestReloadDuringAnOutageKeepsItsReport(t *testing.T) {
	simulate(t, func(_ *testing.T, s *site) {
		r := s.start(reportingLine("", "0 1 * * * old"))
		s.after(59 * time.Minute)
		s.refuses.Store(true)
		s.after(2 * time.Minute)
		r.write(reportingLine("", "0 1 * * * new"), false)
		s.expectRuns(time.Hour, "01:06 notify")
	})
}

func TestDeploymentWithoutRetriesReportsTheFailure(t *testing.T) {
	simulate(t, func(_ *testing.T, s *site) {
		r := s.start(reportingLine("--retry-delay 20m", "@hourly false"))
		s.after(70 * time.Minute)
		r.stop()
		s.start(reportingLine("", "@hourly true"))
		s.expectRuns(time.Hour, "01:10 notify", "02:00 true")
	})
}

func TestHostDoesNotReportItsOwnUnstoredSuccess(t *testing.T) {
	simulate(t, func(_ *testing.T, s *site) {
		s.lease = time.Minute
		s.start(reportingLine("--attempts 1", "@hourly sleep 40s"))
		s.after(time.Hour)
		s.refuses.Store(true)
		s.after(10 * time.Minute)
		s.refuses.Store(false)
		s.expectRuns(time.Hour, "02:00 sleep 40s")
	})
}

func TestOutageDuringARunIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		s.lease = time.Minute
		s.start(reportingLine("", "0 1 * * * sleep 1h"))
		s.after(80 * time.Minute)
		s.refuses.Store(true)
		if runs, _, log := s.after(8 * time.Minute); len(runs) != 1 || runs[0].variable("DISTLOCK_EXIT_CODE") != "69" {
			t.Errorf("%d reports; the log is\n%s", len(runs), log)
		}
	})
}
