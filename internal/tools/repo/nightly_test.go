package repo_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The Makefile finds long tests by their name, and plain go test skips them by their first line. A test with
// only the name would slow go test down. A test with only the line would never run.
func TestLongTestsAreOptIn(t *testing.T) {
	function := regexp.MustCompile(`(?m)^func (\w+)\(.*\n(?:\t.*\n|\n)*`)
	call := regexp.MustCompile(`\bNightly\(t\)`)
	for _, file := range files(t) {
		source, err := os.ReadFile(filepath.Join(root, file))
		if err != nil || !strings.HasSuffix(file, "_test.go") {
			continue // Deleted, or no test.
		}
		for _, match := range function.FindAllStringSubmatch(string(source), -1) {
			name := match[1]
			firstLine := strings.Split(match[0], "\n")[1]
			isLong := strings.HasPrefix(name, "TestNightly")
			if isLong && !call.MatchString(firstLine) {
				t.Errorf("%s: call locktest.Nightly in the first line of %s", file, name)
			}
			if !isLong && call.MatchString(match[0]) {
				t.Errorf("%s: %s calls locktest.Nightly, so its name must begin with TestNightly", file, name)
			}
		}
	}
}
