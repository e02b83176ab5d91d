//go:build unix

package child

import (
	"strconv"
	"strings"
)

// parseProcesses reads the output of ps. It leaves out zombies, and process 0: the kernel is the ancestor
// of all processes, and must not be taken for a command that has exited, whose ID is 0 too.
func parseProcesses(table string) []process {
	var all []process
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) < 5 || strings.HasPrefix(fields[3], "Z") {
			continue
		}
		p := process{name: strings.Join(fields[4:], " ")}
		p.pid, _ = strconv.Atoi(fields[0])
		p.parent, _ = strconv.Atoi(fields[1])
		p.group, _ = strconv.Atoi(fields[2])
		if p.pid > 0 {
			all = append(all, p)
		}
	}
	return all
}
