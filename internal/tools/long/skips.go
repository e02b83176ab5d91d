//go:build unix

package main

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The lines of go test -v. They are indented further where a test logs the output of a child process.
var (
	testLine    = regexp.MustCompile(`^\s*=== (RUN|CONT|NAME) +(\S+)`)
	messageLine = regexp.MustCompile(`^\s+\w+\.go:\d+: (.*)`)
	skipLine    = regexp.MustCompile(`^\s*--- SKIP: (\S+)`)
)

// reportLine is the summary of make conformance, which keeps the output of its tests to itself.
var reportLine = regexp.MustCompile(`^\s*cases +\d+ passed, \d+ failed, ([1-9]\d*) skipped as (.*)`)

// noTestLine is the result of a package in which go test's patterns have matched nothing.
var noTestLine = regexp.MustCompile(`^\s*ok\s+(\S+)\s.*\[no tests to run\]`)

// quoted matches the names of locks and the like, which would make each reason unique.
var quoted = regexp.MustCompile(`"[^"]*"`)

// skips counts skipped tests by their reasons.
type skips map[string]int

// findSkips reads the output of go test -v. The reason for a skip is the test's last message.
func findSkips(log string) skips {
	found := make(skips)
	lastMessage := make(map[string]string) // by the name of the test
	var current string                     // the test whose messages follow
	for line := range strings.Lines(log) {
		if match := testLine.FindStringSubmatch(line); match != nil {
			current = match[2]
			if match[1] == "RUN" { // An earlier package may have had a test of that name.
				delete(lastMessage, current)
			}
		} else if match := messageLine.FindStringSubmatch(line); match != nil {
			lastMessage[current] = strings.TrimSpace(match[1])
		} else if match := skipLine.FindStringSubmatch(line); match != nil {
			reason := cmp.Or(lastMessage[match[1]], match[1]+" gives no reason")
			found[quoted.ReplaceAllString(reason, `"…"`)]++
		} else if match := reportLine.FindStringSubmatch(line); match != nil {
			n, _ := strconv.Atoi(match[1])
			found[match[2]] += n
		} else if match := noTestLine.FindStringSubmatch(line); match != nil {
			found["a command has run no test of "+match[1]]++
		}
	}
	return found
}

// String returns the number of skipped tests, and a line for each reason.
func (s skips) String() string {
	var reasons strings.Builder
	total := 0
	for _, reason := range slices.Sorted(maps.Keys(s)) {
		total += s[reason]
		fmt.Fprintf(&reasons, "\n%8d  %s", s[reason], reason)
	}
	return fmt.Sprintf("%d skipped%s", total, reasons.String())
}
