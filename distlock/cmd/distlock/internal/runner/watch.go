package runner

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

const (
	// watchInterval is the time between two reads of the crontab. Reading also finds what no event of the file system
	// reports, such as a swapped link in the path, or a change on a network file system.
	watchInterval = 2 * time.Second

	// stableReads is how many reads in a row must agree before a change counts.
	stableReads = 3
)

// A version is the result of one read of the crontab.
type version struct {
	text    string
	problem string // why the file cannot be read, or ""
}

func readVersion(path string) version {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // A pipe would be empty by now.
		return version{problem: "only a regular file can be read again"}
	}
	data, err := crontab.ReadFile(path)
	if err != nil {
		return version{problem: err.Error()}
	}
	return version{text: string(data)}
}

// watchFile sends each version of a file once it has stopped changing, until ctx ends.
func watchFile(ctx context.Context, path string, versions chan<- version) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return
	}
	var last version
	for reads := 0; driver.Sleep(ctx, watchInterval) == nil; {
		if now := readVersion(path); now != last {
			last = now
			reads = 0
		}
		reads++
		switch {
		case reads != stableReads:
		case last.problem == "" && isOpenForWriting(path):
			reads = 0
		default:
			select {
			case versions <- last:
			case <-ctx.Done():
			}
		}
	}
}

// seemsCutOff reports whether the writer of a text has probably died, or has found the disk full.
func seemsCutOff(text, before string) bool {
	lostItsLineBreak := strings.HasSuffix(before, "\n") && !strings.HasSuffix(text, "\n")
	return text == "" || lostItsLineBreak
}
