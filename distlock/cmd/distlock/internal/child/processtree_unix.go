//go:build unix

package child

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A process is an entry of the system's process table.
type process struct {
	pid, parent, group int
	name               string
	startTime          string // if the system reports it; a later process with the same pid has another
}

// id distinguishes the process from a later one with the same pid.
func (p process) id() string { return fmt.Sprint(p.pid, " ", p.startTime) }

// unkillables returns the processes that this user may not signal, as with sudo(8).
func unkillables(all []process) []process {
	return slices.DeleteFunc(slices.Clone(all), func(p process) bool { return !errors.Is(p.signal(syscall.Signal(0)), syscall.EPERM) })
}

// processNames lists processes for a message.
func processNames(all []process) string {
	names := make([]string, len(all))
	for i, p := range all {
		names[i] = fmt.Sprintf("%s (pid %d)", output.QuoteName(p.name), p.pid)
	}
	return strings.Join(names, ", ")
}

// subtrees returns the living processes that are a root, and all their descendants.
func subtrees(isRoot func(process) bool) []process {
	all := processes()
	found := map[int]bool{}
	for _, p := range all {
		found[p.pid] = found[p.parent] || isRoot(p)
	}
	for grown := true; grown; {
		grown = false
		for _, p := range all {
			if !found[p.pid] && found[p.parent] {
				found[p.pid] = true
				grown = true
			}
		}
	}
	return slices.DeleteFunc(all, func(p process) bool { return !found[p.pid] })
}

// killTree kills the command and the processes that scan returns. A scan reads all processes of the system,
// and the next holder may be running by then, so the caller first stops what it can reach without one.
//
// killTree stops all members before it kills one. A stopped process starts nothing, remains the parent of its
// children, and cannot take the death of the process before it in a pipeline for the end of its input. So
// when a scan finds no new member, all are known. Only a member that this user may not stop can keep adding more.
func killTree(command process, scan func() []process) {
	const maxScans = 10
	var members []process
	stopped := map[string]bool{}
	stop := func(p process) {
		if !stopped[p.id()] && p.signal(syscall.SIGSTOP) == nil {
			stopped[p.id()] = true
			members = append(members, p)
		}
	}
	stop(command)
	for range maxScans {
		known := len(members)
		for _, p := range scan() {
			stop(p)
		}
		if len(members) == known {
			break
		}
	}
	killAll(members)
}

// killAll kills processes in reverse order, which usually puts children first. The death of a parent may
// make the kernel continue its stopped children.
func killAll(all []process) {
	for _, p := range slices.Backward(all) {
		_ = p.signal(syscall.SIGKILL)
	}
}

// A processTree is the command and all its descendants, in any process group or session. On
// Linux no process escapes the tree, because distlock inherits every orphan. Elsewhere an orphan
// is found by its process group.
type processTree struct {
	runID                 string    // the value of runIDVariable
	command, group, guard int       // process IDs; those of the command and the guard become 0 when they exit
	inherited             []process // descendants of distlock that existed before the command

	groups     map[int]bool    // the process groups of the members, at the last scan
	terminated map[string]bool // the IDs of the members that were sent SIGTERM
}

// inheritedProcesses returns the descendants of this process before it has started anything: a
// script that ends with "exec distlock run" passes on its children, such as a tee for its log.
func inheritedProcesses() []process {
	// Usually there are none, and wait4 finds that out much faster than a scan of all processes.
	if _, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); !hasSubreaper || errors.Is(err, syscall.ECHILD) {
		return nil
	}
	self := os.Getpid()
	return subtrees(func(p process) bool { return p.parent == self })
}

// unrelated reports whether a child of distlock does not belong to the command: the child was
// inherited, or is an orphan in the process group of an inherited process. If that is unclear, a
// process counts as a member of the tree.
func (t *processTree) unrelated(p process) bool {
	return slices.ContainsFunc(t.inherited, func(e process) bool {
		return e.id() == p.id() || e.group == p.group && p.pid != t.command && p.runID() != t.runID
	})
}

// members returns the living processes of the tree.
func (t *processTree) members() []process {
	self, ownGroup := os.Getpid(), syscall.Getpgrp()
	all := subtrees(func(p process) bool {
		switch {
		case p.pid == t.guard:
			return false
		case hasSubreaper:
			return p.parent == self && !t.unrelated(p)
		}
		return p.pid == t.command || p.group == t.group || t.groups[p.group]
	})
	t.groups = map[int]bool{}
	for _, p := range all {
		t.groups[p.group] = p.group != ownGroup
	}
	return all
}

// noteGroups must precede a signal that may end the command. Without a subreaper, the command's
// orphans are found only by the groups that an earlier scan has seen.
func (t *processTree) noteGroups() {
	if !hasSubreaper {
		t.members()
	}
}

// signalOutsideGroup sends a signal to the members that have left the command's process group.
// It skips those of a nested distlock run, which forwards signals itself: some programs take a
// second signal as the order to abort.
func (t *processTree) signalOutsideGroup(sig syscall.Signal) {
	members := t.members()
	for _, p := range members {
		if id := p.runID(); p.group != t.group && (id == "" || id == t.runID) {
			_ = p.signal(sig)
		}
		if sig == syscall.SIGTERM {
			t.terminated[p.id()] = true
		}
	}
	if stuck := unkillables(members); len(stuck) > 0 {
		go output.Warnf("this user may not end %s", processNames(stuck))
	}
}
