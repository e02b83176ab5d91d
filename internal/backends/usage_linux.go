package backends

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// PerServer has one figure for each of [Deployment.Servers].
type PerServer[T ~int | ~int64] []T

// Sum returns the total of all servers.
func (p PerServer[T]) Sum() (sum T) {
	for _, v := range p {
		sum += v
	}
	return sum
}

// Max returns the figure of the busiest server, or 0 if there is no server.
func (p PerServer[T]) Max() (most T) {
	for _, v := range p {
		most = max(most, v)
	}
	return most
}

// Minus returns by how much each figure exceeds the earlier one.
func (p PerServer[T]) Minus(earlier PerServer[T]) PerServer[T] {
	var growth PerServer[T]
	for i, v := range p {
		growth = append(growth, max(v-earlier[i], 0))
	}
	return growth
}

// CPU returns the CPU time that each server has used, with its child processes. It is 0 for a server in a container.
func (d *Deployment) CPU() PerServer[time.Duration] {
	all := make(PerServer[time.Duration], len(d.Servers))
	for i, s := range d.Servers {
		for _, pid := range s.PIDs() {
			all[i] += ProcessCPU(pid) + endedChildrenCPU(pid)
		}
	}
	return all
}

// Memory returns the bytes of memory that each server occupies, with its child processes.
func (d *Deployment) Memory() PerServer[int64] {
	all := make(PerServer[int64], len(d.Servers))
	for i, s := range d.Servers {
		for _, pid := range s.PIDs() {
			all[i] += ProcessMemory(pid)
		}
	}
	return all
}

// Connections returns the established TCP connections to each server's port for clients.
func (d *Deployment) Connections() PerServer[int] {
	all := make(PerServer[int], len(d.Servers))
	const established = "01"
	table, _ := os.ReadFile("/proc/net/tcp") // The servers listen on 127.0.0.1.
	seen := make(map[string]bool)            // A table that changes while it is read can repeat a line.
	for line := range strings.Lines(string(table)) {
		f := strings.Fields(line) // number, local address, remote address, state
		for i, s := range d.Servers {
			if f[3] == established && strings.HasSuffix(f[1], fmt.Sprintf(":%04X", s.Port())) && !seen[f[1]+f[2]] {
				seen[f[1]+f[2]] = true
				all[i]++
			}
		}
	}
	return all
}

// ProcessCPU returns the CPU time of a process, or 0 if the process has ended.
func ProcessCPU(pid int) time.Duration {
	var t unix.Timespec
	// This is the clock that clock_getcpuclockid(3) returns. Unlike /proc it counts in nanoseconds.
	if err := unix.ClockGettime(int32(^pid<<3|2), &t); err != nil {
		return 0
	}
	return time.Duration(t.Nano())
}

// endedChildrenCPU returns the fields cutime and cstime of proc_pid_stat(5).
func endedChildrenCPU(pid int) time.Duration {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	f := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:])) // from the third field on
	user, _ := strconv.Atoi(f[16-3])
	system, _ := strconv.Atoi(f[17-3])
	return time.Duration(user+system) * 10 * time.Millisecond
}

// ProcessMemory returns the proportional set size of a process, in which shared memory is divided among
// its users, or 0 if the process has ended.
func ProcessMemory(pid int) int64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	_, rest, _ := strings.Cut(string(text), "\nPss:")
	var kB int64
	_, _ = fmt.Sscan(rest, &kB)
	return kB << 10
}
