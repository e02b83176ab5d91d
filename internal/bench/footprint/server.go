//go:build linux

package footprint

import (
	"bytes"
	"context"
	"os"
	"slices"
)

// A server is a private server with the log of a production server, and one connection that measures it.
// No figure includes that connection or its work. One goroutine at a time may use a server.
type server interface {
	addr() string
	describe() Description
	counts(context.Context) (Counts, error)   // since the server's start
	connections(context.Context) (int, error) // that are open now
	close() error
}

// A Description says what kind of server was measured.
type Description struct {
	Product       string
	Version       string
	HasStatements bool // The server has pg_stat_statements.
}

// Counts are the counters of a server, or the difference between two readings.
type Counts struct {
	Logins     int64
	LogLines   int64 // about statements that took over a second, and about waits for locks
	Commits    int64 // of transactions that wrote; on Redis all commands, also those inside scripts
	Bytes      int64 // of the WAL, the binary log or the append-only file
	Statements int64 // entries of pg_stat_statements
}

func (c Counts) minus(earlier Counts) Counts {
	return Counts{
		Logins:     c.Logins - earlier.Logins,
		LogLines:   c.LogLines - earlier.LogLines,
		Commits:    c.Commits - earlier.Commits,
		Bytes:      c.Bytes - earlier.Bytes,
		Statements: c.Statements - earlier.Statements,
	}
}

// countLines returns the number of complete lines in a file.
func countLines(path string) (int64, error) {
	text, err := os.ReadFile(path)
	return int64(bytes.Count(text, []byte("\n"))), err
}

// samples are the numbers of a server's connections at even intervals.
type samples []int

func (s samples) mean() float64 {
	sum := 0
	for _, n := range s {
		sum += n
	}
	return float64(sum) / float64(max(len(s), 1))
}

// median returns the upper median of at least one sample.
func (s samples) median() int { return slices.Sorted(slices.Values(s))[len(s)/2] }
