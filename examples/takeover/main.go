// Takeover shows that a lock outlives the crash of its holder. Three processes compete for
// one lock, the holder is killed, and the other two get the lock in turn, each with a greater
// fencing token.
//
// The lock is a file in a temporary directory, so the program needs no server. The three
// processes are copies of it: compete is what they do, and direct starts and kills them.
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file"
)

// These variables tell a copy where the lock is, and which of the three it is.
const dirVariable, nameVariable = "DISTLOCK_TAKEOVER_DIR", "DISTLOCK_TAKEOVER_NAME"

func main() {
	var err error
	if dir := os.Getenv(dirVariable); dir != "" {
		err = runCopy(dir, os.Getenv(nameVariable))
	} else {
		err = direct()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// compete waits for the lock, and holds it while it works.
func compete(ctx context.Context, dir, name string) error {
	me := label(name, os.Getpid())
	p, err := file.New(dir, &file.Options{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
		if e.Type == core.EventWaiting {
			fmt.Println(me, "waits for the lock")
		}
	})})
	if err != nil {
		return err
	}
	defer p.Close()

	h, err := p.NewLock("report").Acquire(ctx)
	if err != nil {
		return err
	}
	return core.Hold(ctx, h, func(ctx context.Context) error { // Hold releases the lock afterwards.
		fmt.Println(me, "holds the lock, with fencing token", h.Token())
		if name == "A" {
			<-ctx.Done() // A is still working when it is killed.
		}
		fmt.Println(me, "releases the lock")
		return nil
	})
}

// direct starts the three copies, kills the first, and prints what they report.
func direct() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "distlock-takeover-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	reports, output, err := os.Pipe() // All copies write to one pipe, which keeps their lines in order.
	if err != nil {
		return err
	}
	defer output.Close()
	lines := readLines(reports)

	var copies []*exec.Cmd
	defer func() {
		for _, cmd := range copies {
			_ = cmd.Wait() // One was killed, and the others print their errors.
		}
	}()
	defer stop() // It closes the input of the copies, which ends them.
	for _, c := range []struct{ name, report string }{{"A", "holds"}, {"B", "waits"}, {"C", "waits"}} {
		cmd := exec.CommandContext(ctx, self)
		cmd.Env = append(os.Environ(), dirVariable+"="+dir, nameVariable+"="+c.name)
		cmd.Stdout, cmd.Stderr = output, output
		input, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		cmd.Cancel = input.Close
		if err := cmd.Start(); err != nil {
			return err
		}
		copies = append(copies, cmd)
		if err := relay(ctx, lines, c.report); err != nil {
			return err
		}
	}

	holder := copies[0].Process
	fmt.Println(label("A", holder.Pid), "is killed while it holds the lock")
	if err := holder.Kill(); err != nil {
		return err
	}
	return relay(ctx, lines, "holds", "releases", "holds", "releases")
}

// runCopy competes, and then waits until its input is closed, which also happens if the parent
// dies. It removes the directory, because a dead parent cannot.
func runCopy(dir, name string) error {
	signal.Notify(make(chan os.Signal, 1)) // Neither Ctrl-C nor a broken pipe skips the removal.
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	defer os.RemoveAll(dir)
	if err := compete(ctx, dir, name); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

func label(name string, pid int) string { return fmt.Sprintf("process %s (pid %d)", name, pid) }

func readLines(r io.Reader) <-chan string {
	lines := make(chan string)
	go func() {
		for s := bufio.NewScanner(r); s.Scan(); {
			lines <- s.Text()
		}
	}()
	return lines
}

// relay prints one line for each of the verbs. A line without its verb is the error of a copy.
func relay(ctx context.Context, lines <-chan string, verbs ...string) error {
	for _, verb := range verbs {
		select {
		case line := <-lines:
			if !strings.Contains(line, ") "+verb+" ") {
				return fmt.Errorf("a process failed: %s", line)
			}
			fmt.Println(line)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
