package runner

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestOnlyTheLastFailedAttemptIsReported(t *testing.T) {
	const failure = "/a/start /a/fail"
	for _, c := range []struct {
		flags string
		hosts int
		runs  string // each command; a "!" says that its background processes would be killed
		pings string
	}{
		{"", 3, "false,notify", failure},
		{"--overlap", 3, "false,notify", failure},
		{"--every-host", 1, "false,notify", failure},
		{"--attempts 3 --retry-delay 5m", 3, "false!,false!,false,notify", "/a/start /a/start " + failure},
		{"--attempts 3", 1, "false!,notify", failure},
		{"--attempts 0", 2, "false!,false!,notify", "/a/start " + failure},
		{"--retry-delay 40m", 2, "false!,false,notify", "/a/start " + failure},
	} {
		t.Run(c.flags, func(t *testing.T) {
			simulate(t, func(t *testing.T, s *site) {
				for range c.hosts {
					s.start("DISTLOCK_PING_URL=http://receiver/{name}\n# distlock: a --on-failure notify " + c.flags + "\n@hourly false\n")
				}
				runs, pings, log := s.after(119 * time.Minute)
				var commands []string
				for _, run := range runs {
					command := run.Argv[2]
					if run.fails() && !run.Final {
						command += "!"
					}
					commands = append(commands, command)
				}
				if strings.Join(commands, ",") != c.runs || strings.Join(pings, " ") != c.pings {
					t.Errorf("the commands are %q and the pings %q; the log is\n%s", commands, pings, log)
				}
			})
		})
	}
}

func TestBadReceiverDelaysNoJob(t *testing.T) {
	for _, host := range []string{"hangs", "down"} {
		simulate(t, func(t *testing.T, s *site) {
			r := s.start("# distlock: a --ping-url http://" + host + "/secret\n* * * * * * * true\n")
			runs, _, log := s.after(100 * time.Second)
			if len(runs) != 100 || !s.jobs()["a"].Healthy() || !strings.Contains(log, "not reported") || strings.Contains(log, "secret") {
				t.Errorf("%d runs; the log is\n%s", len(runs), log)
			}
			began := time.Now()
			if r.stop(); time.Since(began) > pingTimeout {
				t.Errorf("the runner has stopped after %v", time.Since(began))
			}
		})
	}
}

func TestHungLineIsLoggedAndOverdue(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		s.start("# distlock: a --catch-up 0\n* * * * * sleep 1h\n")
		_, log := s.expectRuns(20*time.Minute, "00:01 sleep 1h")
		if strings.Count(log, "still running at its next due time") != 5 || !s.jobs()["a"].Overdue {
			t.Errorf("the status is %+v, and the log\n%s", s.jobs(), log)
		}
	})
}

func TestCatchUpSkipsDueTimesDuringARun(t *testing.T) {
	for flags, want := range map[string][]string{
		"":               {"01:00 sleep 130m", "03:10 sleep 130m"},
		"--catch-up 15m": {"01:00 sleep 130m", "03:10 sleep 130m"},
		"--catch-up 0":   {"01:00 sleep 130m"},
	} {
		for _, hosts := range []int{1, 3} {
			simulate(t, func(t *testing.T, s *site) {
				for range hosts {
					s.start("# distlock: a " + flags + "\n@hourly sleep 130m\n")
				}
				s.expectRuns(230*time.Minute, want...)
				if len(want) > 1 {
					return
				}
				if job := s.jobs()["a"]; !job.Healthy() || job.MissedRuns != 0 {
					t.Errorf("%s on %d hosts: the status is %+v", flags, hosts, job)
				}
				s.expectRuns(time.Hour, "04:00 sleep 130m")
			})
		}
	}
}

func TestRestoredPeriodWaitsForItsNextDueTime(t *testing.T) {
	simulate(t, func(_ *testing.T, s *site) {
		r := s.start("@every 1h a\n")
		r.write("# nothing\n", false)
		s.expectRuns(90*time.Minute, "00:00 a")
		r.write("@every 1h a\n", false)
		s.expectRuns(time.Hour, "02:00 a")
	})
}

func TestBlankOrFaultyFilePrunesNothing(t *testing.T) {
	for _, files := range []versions{{}, {"tab": {text: "# nothing\n"}}, {"tab": {text: "@daily b\n"}, "other": {text: "nonsense\n"}}} {
		simulate(t, func(t *testing.T, s *site) {
			s.prune = true
			s.start("# distlock: a\n@hourly a\n").stop()
			r := s.start("")
			r.reload(r.scheduler, files, false)
			if s.after(2 * time.Hour); !s.jobs()["a"].Overdue {
				t.Errorf("with %v, the status is %+v", files, s.jobs())
			}
		})
	}
}

func TestFilesOfADirectoryAreIndependent(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		const named = "# distlock: a\n@hourly "
		r := s.start(named + "first\n@hourly same\n")
		r.reload(r.scheduler, versions{"earlier": {text: named + "second\n"}, "faulty": {text: "nonsense\n"}, "twin": {text: "@hourly same\n"}}, false)
		if _, log := s.expectRuns(time.Hour, "01:00 first", "01:00 same", "01:00 same"); strings.Count(log, "level=ERROR") != 2 {
			t.Errorf("the log is\n%s", log)
		}
		r.reload(r.scheduler, versions{"tab": {removed: true}, "twin": {text: "nonsense\n"}}, false)
		s.expectRuns(90*time.Minute, "02:00 same", "02:00 second")
		for _, job := range s.jobs() {
			if !job.Healthy() {
				t.Errorf("the status is %+v", job)
			}
		}
		if !slices.Equal(r.crontabs.paths(), []string{"earlier", "faulty", "twin"}) {
			t.Errorf("the files are %q", r.crontabs.paths())
		}
	})
}

func TestLineThatMovesIntoAFaultyFileIsOverdue(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		const line = "# distlock: a\n@hourly backup\n"
		r := s.start(line)
		r.reload(r.scheduler, versions{"tab": {removed: true}, "moved": {text: line + "nonsense\n"}}, false)
		if s.after(2 * time.Hour); !s.jobs()["a"].Overdue {
			t.Errorf("the status is %+v", s.jobs())
		}
	})
}

func TestRestartOfAnOldRunnerHidesNoFailure(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		s.prune = true
		s.start("@daily kept\n# distlock: added\n0 1 * * * false\n")
		s.after(2 * time.Hour)
		s.start("@daily kept\n").stop()
		if s.after(pruneInterval); s.jobs()["added"].Healthy() {
			t.Errorf("the status is %+v", s.jobs())
		}
	})
}
