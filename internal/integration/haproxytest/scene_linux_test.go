package haproxytest

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// TestMain fails if goroutines or descriptors are left in the end.
func TestMain(m *testing.M) {
	logging.Disable() // The drivers and the providers write to stderr when a server is gone.
	_ = mysql.SetLogger(new(mysql.NopLogger))
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(locktest.Tidy(m).Run())
}

// await polls in the goroutine of the test. Its limit is far below the timeouts of the configurations.
func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for limit := time.Now().Add(3 * time.Minute); !condition(); time.Sleep(100 * time.Millisecond) {
		require.True(t, time.Now().Before(limit), "waited in vain until %s", what)
	}
}

// A setting is one way to use the servers. Its locks and its failover marker are apart from those of the others.
type setting struct {
	name      string
	urlFormat string // takes the address
}

// A span is a time of history.Now.
type span struct{ began, ended int64 }

func (s span) contains(at int64) bool { return s.began <= at && at <= s.ended }

// An event is a fault, and the recovery from it.
type event struct {
	name string
	span
}

// A scene is HAProxy with a published configuration, and a service for each setting.
type scene struct {
	t        *testing.T
	services []*service
	events   []event
}

func newScene(t *testing.T, file string, env map[string]string, settings []setting) *scene {
	config, err := os.ReadFile("../../../docs/haproxy/" + file)
	require.NoError(t, err)
	proxy := testenv.NewHAProxy(t, string(config), env)
	logOnFailure(t, &proxy.Server)
	s := &scene{t: t}
	for _, how := range settings {
		s.services = append(s.services, startService(t, proxy.Addr(), how))
	}
	s.awaitServices()
	return s
}

func logOnFailure(t *testing.T, server *testenv.Server) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of %s:\n%s", server.Addr(), server.Log())
		}
	})
}

func (s *scene) awaitServices() {
	now := history.Now()
	for _, service := range s.services {
		service.awaitService(now, nobody)
	}
}

// play returns when the fault is healed, and all clients get locks again.
func (s *scene) play(name string, faultAndRepair func()) span {
	s.t.Log(time.Now().Format(time.TimeOnly), name)
	began := history.Now()
	faultAndRepair()
	s.awaitServices()
	during := span{began, history.Now()}
	s.events = append(s.events, event{name, during})
	return during
}

// killLeaders lets the machine of each leader die, and restarts it when others have got all its locks.
func (s *scene) killLeaders() {
	var dead []int
	for _, service := range s.services {
		leader := service.awaitService(0, nobody)
		service.kill(leader)
		dead = append(dead, leader)
	}
	now := history.Now()
	for i, service := range s.services {
		service.awaitService(now, dead[i])
		service.machines[dead[i]].restart()
	}
}

// finish stops the services, logs what each event has cost them, and checks their histories. excused chooses the
// holds for which the documentation promises no exclusion; the log counts their overlaps too.
func (s *scene) finish(excused func(*service, *hold) bool) {
	for _, service := range s.services {
		service.stop()
	}
	for _, e := range s.events {
		for _, service := range s.services {
			ofLeader, noLeader := service.measure(leaderLock, e.span)
			ofBusy, notBusy := service.measure(busyLock, e.span)
			ofTried, _ := service.measure(triedLock, e.span)
			s.t.Logf("%s | %s | %d overlaps | no leader for %v | no holder of the busy lock for %v", e.name, service.name, ofLeader+ofBusy+ofTried, noLeader, notBusy)
		}
	}
	for _, service := range s.services {
		s.t.Logf("%s: %d holds", service.name, len(service.holds))
		service.check(func(h *hold) bool { return excused(service, h) })
	}
}
