package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// A GroupReport is the result of [Group].
type GroupReport struct {
	Backend  string
	Events   map[string]int // how often each kind was injected
	Terms    int            // the calls of the group's function
	Rests    int
	Recovery time.Duration // the longest time from the last event of a phase to the rest
}

func (r GroupReport) String() string {
	return fmt.Sprintf("%s, partitions: %d terms and %d rests; the longest recovery took %v; events: %v",
		r.Backend, r.Terms, r.Rests, r.Recovery.Round(100*time.Millisecond), r.Events)
}

// A groupController runs the processes of one partition group.
type groupController struct {
	worker  string
	backend *backend
	report  GroupReport
	terms   history.TermLog
	list    []string // the newest list, which new members get
	members []*groupProcess
	started int // counts the processes
}

// A groupProcess is a worker that runs WorkerConfig.runMember.
type groupProcess struct {
	process
	id      int
	list    []string
	reading sync.WaitGroup // its terms
}

const (
	groupMembers = 4               // at the start; later there are from 2 to 6
	groupRest    = 3 * time.Second // for how long a recovered group must stay unchanged
	maxRecovery  = 3 * time.Minute // The schedules judge the time; this only ends a run that would hang.
)

// Group starts the servers of a backend, and processes that share partitions. In each phase, members join, leave,
// get new lists, and are killed, paused and cut off, and a server is paused. After each phase the group must come
// to rest, in every second phase with different lists. Of cfg, it uses Worker, Schemes and Settings.
func Group(ctx context.Context, backend string, cfg Config, phases int) (_ GroupReport, err error) {
	disableDriverLogs()
	c := &groupController{worker: cfg.Worker, report: GroupReport{Backend: backend, Events: make(map[string]int)}}
	// On a new PostgreSQL server, a member that may not create the table of values rightly fails if it starts first.
	settings := map[string]string{"role": "creates"}
	maps.Copy(settings, cfg.Settings)
	if c.backend, err = startBackend(ctx, backend, &settingsPool{fixed: settings}); err != nil {
		return c.report, err
	}
	c.backend.schemes = cfg.Schemes
	c.backend.faults = slices.DeleteFunc(c.backend.faults, func(f fault) bool { return f.class != classStopped })
	c.backend.allowEarlyExpiry = func(time.Duration) {} // No overlap is excused.
	rests, err := c.run(ctx, phases)
	for len(c.members) > 0 {
		err = errors.Join(err, c.leave(c.members[0]))
	}
	terms := c.terms.Terms()
	c.report.Terms = len(terms)
	c.report.Rests = len(rests)
	return c.report, errors.Join(err, history.CheckGroup(terms, rests), c.backend.Close())
}

func (c *groupController) run(ctx context.Context, phases int) (rests []history.Rest, err error) {
	c.drawList()
	for range groupMembers {
		if err := c.join(); err != nil {
			return nil, err
		}
	}
	for phase := 0; ; phase++ {
		rest, err := c.awaitRest(ctx, phase%2 == phases%2)
		if err != nil {
			return rests, err
		}
		if rests = append(rests, rest); phase == phases {
			return rests, nil
		}
		if err := c.disturb(ctx); err != nil {
			return rests, err
		}
	}
}

// disturb injects each kind of event, in a random order, and into a random member.
func (c *groupController) disturb(ctx context.Context) error {
	join := func(*groupProcess) error { return c.join() }
	events := []struct {
		name   string
		inject func(*groupProcess) error
	}{
		{"join", join}, {"join", join}, {"exit", c.leave}, {"kill", c.kill}, {"pause", c.pause}, {"cut-off", c.cutOff},
		{"list", c.changeList}, {"server-pause", c.pauseServer},
	}
	for _, i := range rand.Perm(len(events)) {
		if !sleep(ctx, rand.N(2*time.Second)) {
			return ctx.Err()
		}
		switch err := events[i].inject(c.members[rand.IntN(len(c.members))]); {
		case err == nil:
			c.report.Events[events[i].name]++
		case !errors.Is(err, errNoTarget):
			return fmt.Errorf("%s: %w", events[i].name, err)
		}
	}
	return nil
}

func (c *groupController) drawList() {
	c.list = nil
	for _, i := range rand.Perm(24)[:8+rand.IntN(12)] {
		c.list = append(c.list, fmt.Sprint("p", i))
	}
}

func (c *groupController) changeList(p *groupProcess) error {
	c.drawList()
	return c.sendList(p)
}

func (c *groupController) sendList(p *groupProcess) error {
	p.list = c.list
	return json.NewEncoder(p.stdin).Encode(p.list)
}

func (c *groupController) join() (err error) {
	c.started++
	p := &groupProcess{id: c.started}
	if p.route, err = c.backend.newRoute(); err != nil {
		return err
	}
	settings := picker{pool: c.backend.roundSettings.pool, picked: slices.Clone(c.backend.roundSettings.picked)}
	config := WorkerConfig{Client: c.backend.client(&settings, p.route), Member: p.id}
	p.cmd = exec.Command(c.worker)
	p.cmd.Env = append(os.Environ(), config.environ())
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	output, pipe, err := os.Pipe()
	if err != nil {
		return err
	}
	defer pipe.Close()
	p.cmd.Stdout = pipe
	p.reading.Go(func() {
		defer output.Close()
		var term history.Term
		for terms := json.NewDecoder(output); terms.Decode(&term) == nil; {
			c.terms.Record(term)
		}
	})
	if p.stdin, err = p.cmd.StdinPipe(); err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		p.route.close()
		return err
	}
	c.members = append(c.members, p)
	return c.sendList(p)
}

// leave lets the process exit, and waits for that.
func (c *groupController) leave(p *groupProcess) error {
	c.members = slices.DeleteFunc(c.members, func(other *groupProcess) bool { return other == p })
	defer p.reading.Wait()
	_ = p.stdin.Close()
	return p.wait(fmt.Sprint("member ", p.id))
}

func (c *groupController) kill(p *groupProcess) error {
	c.terms.Killed(p.id, history.Now())
	err := p.cmd.Process.Kill()
	if exited := c.leave(p); p.cmd.ProcessState.Exited() { // It had ended by itself.
		return exited
	}
	return err
}

// absence returns the time of a pause or a cut-off. A lease has expired by then, and the others often have
// taken over.
func (c *groupController) absence() time.Duration { return c.backend.lease + rand.N(5*time.Second) }

func (c *groupController) pause(p *groupProcess) error {
	if err := p.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	time.Sleep(c.absence())
	return p.cmd.Process.Signal(syscall.SIGCONT)
}

func (c *groupController) cutOff(p *groupProcess) error {
	if len(p.route) == 0 {
		return errNoTarget
	}
	rejoin := p.route.partition(c.backend.partitionsAll)
	time.Sleep(c.absence())
	rejoin()
	return nil
}

func (c *groupController) pauseServer(*groupProcess) error {
	if len(c.backend.faults) == 0 {
		return errNoTarget
	}
	return c.backend.faults.pick().inject()
}

// awaitRest waits until the group has been at rest for groupRest. With sameLists it first completes the rollout
// of the newest list.
func (c *groupController) awaitRest(ctx context.Context, sameLists bool) (history.Rest, error) {
	const inTransit = int64(time.Second) // The end of a term may not have been read yet.
	rest := history.Rest{Lists: make(map[int][]string)}
	for _, p := range c.members {
		if sameLists {
			if err := c.sendList(p); err != nil {
				return rest, err
			}
		}
		rest.Lists[p.id] = p.list
	}
	for began := history.Now(); sleep(ctx, 200*time.Millisecond); {
		rest.To = history.Now() - inTransit
		rest.From = rest.To - int64(groupRest)
		took := time.Duration(rest.From - began)
		switch err := rest.Check(c.terms.Terms()); {
		case took >= 0 && err == nil:
			c.report.Recovery = max(c.report.Recovery, took)
			return rest, nil
		case took > maxRecovery:
			return rest, fmt.Errorf("the group has not recovered within %v: %w", maxRecovery, err)
		}
	}
	return rest, ctx.Err()
}
