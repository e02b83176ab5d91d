//go:build unix

package mutants

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

var (
	compileError = regexp.MustCompile(`(?m)^(?:.*[/\\])?(\d+\.go):(\d+):\d+: (.*)$`)
	anySwitch    = regexp.MustCompile(`\bmutant\w*\((\d+)`)
	noPanic      = regexp.MustCompile(`if !mutant\((\d+)\) { panic\(`)
)

// mutantsInErrors returns the numbers of the mutants in the lines that the compiler's errors name.
// For a missing return the compiler names the end of the function, and the cause is the
// nearest mutant above that removes a panic.
func mutantsInErrors(tmp, output string) (numbers []int) {
	for _, c := range compileError.FindAllStringSubmatch(output, -1) {
		src, err := os.ReadFile(filepath.Join(tmp, c[1]))
		line, _ := strconv.Atoi(c[2])
		lines := strings.Split(string(src), "\n")
		if err != nil || line > len(lines) {
			continue
		}
		found := anySwitch.FindAllStringSubmatch(lines[line-1], -1)
		if c[3] == "missing return" {
			found = noPanic.FindAllStringSubmatch(strings.Join(lines[:line], "\n"), -1)
			found = found[max(0, len(found)-1):]
		}
		for _, f := range found {
			n, _ := strconv.Atoi(f[1])
			numbers = append(numbers, n)
		}
	}
	return numbers
}
