//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A process is one of the system's.
type process struct {
	pid, parent, group int
	name               string
	since              string // its start, where the system tells: a later process with its pid has another
}

func (p process) String() string { return fmt.Sprintf("%s (pid %d)", show(p.name), p.pid) }

// id tells the process from a later one with its pid.
func (p process) id() string { return fmt.Sprint(p.pid, " ", p.since) }

// refuses reports whether this user may not end the process, as with sudo(8).
func (p process) refuses() bool { return errors.Is(p.signal(syscall.Signal(0)), syscall.EPERM) }

// list names processes for a message.
func list(all []process) string {
	names := make([]string, len(all))
	for i, p := range all {
		names[i] = p.String()
	}
	return strings.Join(names, ", ")
}

// kin returns the processes that are meant, and all that descend from them.
func kin(all []process, meant func(process) bool) []process {
	found := map[int]bool{}
	for grown := true; grown; {
		grown = false
		for _, p := range all {
			if !found[p.pid] && (found[p.parent] || meant(p)) {
				found[p.pid], grown = true, true
			}
		}
	}
	var family []process
	for _, p := range all {
		if found[p.pid] {
			family = append(family, p)
		}
	}
	return family
}

// A family is the command and whatever descends from it, in any process group or session.
// On Linux nothing escapes it, because distlock inherits each orphan. Elsewhere an orphan is
// found by its process group.
type family struct {
	run                   string // the value of runVariable
	command, group, guard int
	earlier               []process // descendants of distlock that were there before the command

	groups map[int]bool     // of its members, when they were last looked for
	asked  map[string]bool  // members that got SIGTERM
	again  <-chan time.Time // tells to look for members; nil before watch
	since  time.Time        // of watch
	told   bool             // the user knows for whom the lock is kept
}

const diesIn = 10 * time.Second // how long a process may take to die after SIGKILL

// watch begins to look again and again, in case that no SIGCHLD tells of an end.
func (f *family) watch() {
	if f.again == nil {
		f.again, f.since = time.Tick(lookAgain), time.Now()
	}
}

// earlierDescendants returns what descends from this process before it has started anything:
// a script that ends with "exec distlock run" hands over its children, such as a tee for its log.
func earlierDescendants() []process {
	// Mostly there are none, which is quicker to ask than to list all processes.
	if _, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); !adopts || errors.Is(err, syscall.ECHILD) {
		return nil
	}
	self := os.Getpid()
	return kin(processes(), func(p process) bool { return p.parent == self })
}

// unrelated reports whether a child of distlock is not of the command: it was there before, or
// is an orphan in the process group of one that was. In doubt a process counts as a member.
func (f *family) unrelated(p process) bool {
	return slices.ContainsFunc(f.earlier, func(e process) bool {
		return e.id() == p.id() || e.group == p.group && p.pid != f.command && p.run() != f.run
	})
}

// members returns those that live.
func (f *family) members() []process {
	self, own := os.Getpid(), syscall.Getpgrp()
	all := kin(processes(), func(p process) bool {
		switch {
		case p.pid == f.guard:
			return false
		case adopts:
			return p.parent == self && !f.unrelated(p)
		}
		return p.pid == f.command || p.group == f.group || f.groups[p.group]
	})
	f.groups = map[int]bool{}
	for _, p := range all {
		f.groups[p.group] = p.group != own
	}
	return all
}

// signal passes a signal on to the members that have left the process group. It leaves out
// those of another distlock run below this one, which passes signals on itself: some programs
// take a second one as the order to drop everything.
func (f *family) signal(sig syscall.Signal) {
	var refused []process
	for _, p := range f.members() {
		if run := p.run(); p.group != f.group && (run == "" || run == f.run) {
			_ = p.signal(sig)
		}
		if p.refuses() {
			refused = append(refused, p)
		}
		f.ask(p, sig)
	}
	if len(refused) > 0 {
		go warn(fmt.Errorf("this user may not end %s", list(refused)))
	}
}

// ask notes that a member got a signal, and reports whether it is the first SIGTERM.
func (f *family) ask(p process, sig syscall.Signal) bool {
	id := p.id()
	if sig != syscall.SIGTERM || f.asked[id] {
		return false
	}
	if f.asked == nil {
		f.asked = map[string]bool{}
	}
	f.asked[id] = true
	return true
}
