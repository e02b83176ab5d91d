package child

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// supervisorName is the name of a supervisor in a list of processes, by which the program also knows that it is one.
const supervisorName = "distlock-supervisor"

// noName is the last argument of a supervisor and of a guard. The name of the job would make pgrep -f find them in
// place of a program of that name. The argument stays, because the executable may be that of another release by now.
const noName = ""

// A Task is the command of a job, for a program that runs several at a time. A [Process] waits for any
// child and adopts all orphans, so each task gets a process of its own, the supervisor.
//
// The supervisor reads the task from its standard input, and after the task the signals that it must
// forward to the command. The end of that input means that the lock is lost, so the command is also killed if
// the program that holds the lock dies. The command shares the supervisor's other two streams; see Remote.readStream.
type Task struct {
	Argv      []string
	Env       []string
	Input     string
	MaxTime   time.Duration // 0: no limit
	KillAfter time.Duration
	Final     bool     // see Process
	Account   *Account // nil: the user and the working directory of this process

	// PassStdout and PassStderr give the command that stream of this process, so that Start does not see its lines.
	// They have no effect on Windows.
	PassStdout bool
	PassStderr bool
}

// A Result says how the command of a task has ended.
type Result struct {
	Code      int
	Problem   string // why distlock has chosen the code, or ""
	StoppedBy string // the signal that has asked the command to end, or ""
	Crashed   bool   // the supervisor has died
	Stderr    string `json:"-"` // the last kilobyte
	Output    string `json:"-"` // the last kilobyte of both streams
}

// Err returns an exit.Error, or nil for a success.
func (r Result) Err() error {
	switch {
	case r.Problem != "":
		return &exit.Error{Code: r.Code, Err: errors.New(r.Problem)}
	case r.Code != 0:
		return &exit.Error{Code: r.Code}
	}
	return nil
}

// An order is the first message to a supervisor. It is sent as a gob, because commands and variables need not be UTF-8.
type order struct {
	Task Task
	Mark string
}

// A Remote is a task that has been started.
type Remote struct {
	cmd      *exec.Cmd
	control  io.WriteCloser
	messages *gob.Encoder // writes to control
	mark     string       // random text that begins each of the supervisor's own lines
	setReady func()       // tells Start that the supervisor has started up, or has died; may be called again

	// Each stream delivers the result after the command's output. Its channel is closed when the stream ends.
	stdoutResult <-chan *Result
	stderrResult <-chan *Result

	stderr tail
	output tail // of both streams
}

// Start starts a supervisor, and waits until that has started up. printed gets each line of output that is
// not empty, with "stdout" or "stderr", until the last process of the command has closed the stream.
func (t Task) Start(printed func(stream, line string)) (_ *Remote, err error) {
	exe, err := executable()
	if err != nil {
		return nil, err
	}
	// A supervisor mostly sleeps, so it needs no thread for each processor.
	cmd := &exec.Cmd{Path: exe, Args: []string{supervisorName, noName}, Env: append(os.Environ(), "GOMAXPROCS=1"), SysProcAttr: detached()}
	cmd.ExtraFiles = t.passedStreams()
	ready := make(chan struct{})
	r := &Remote{cmd: cmd, mark: rand.Text(), setReady: sync.OnceFunc(func() { close(ready) })}
	if err := r.spawn(printed); err != nil {
		return nil, err
	}
	r.messages = gob.NewEncoder(r.control)
	_ = r.messages.Encode(order{t, r.mark}) // Wait reports a supervisor that has died.
	<-ready
	return r, nil
}

func (r *Remote) spawn(printed func(stream, line string)) error {
	stdout, stdoutResult, err := r.openStream(func(line string) { printed("stdout", line) })
	if err != nil {
		return err
	}
	defer stdout.Close()
	stderr, stderrResult, err := r.openStream(func(line string) {
		fmt.Fprintln(&r.stderr, line)
		printed("stderr", line)
	})
	if err != nil {
		return err
	}
	defer stderr.Close()
	r.stdoutResult = stdoutResult
	r.stderrResult = stderrResult
	r.cmd.Stdout = stdout
	r.cmd.Stderr = stderr
	if r.control, err = r.cmd.StdinPipe(); err != nil {
		return err
	}
	return r.cmd.Start()
}

// openStream returns the writing end of a pipe for the supervisor's standard output or error, and the channel for the
// result that arrives on it. A goroutine reads the pipe until all writers have closed it.
func (r *Remote) openStream(printed func(line string)) (*os.File, <-chan *Result, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	result := make(chan *Result, 1)
	go func() {
		defer reader.Close()
		defer close(result)
		defer r.setReady() // Start must not wait for a supervisor that has died.
		r.readStream(reader, result, printed)
	}()
	return writer, result, nil
}

// readStream reads a stream that the supervisor shares with the command, until its end. There are three kinds of lines:
//
//   - A line without the mark is output of the command. It goes to printed, unless it is empty.
//   - The mark alone says that the supervisor has started up. It comes only on standard output.
//   - The mark and a [Result] in JSON say that the command has ended. They come once on each stream.
//
// [RunAsSupervisor] writes the last two.
func (r *Remote) readStream(stream io.Reader, result chan<- *Result, printed func(line string)) {
	for lines := scanOutput(stream); lines.Scan(); {
		line := lines.Bytes()
		switch message, fromSupervisor := bytes.CutPrefix(line, []byte(r.mark)); {
		case len(line) == 0:
		case !fromSupervisor:
			fmt.Fprintf(&r.output, "%s\n", line)
			printed(string(line))
		case len(message) == 0:
			r.setReady()
		default:
			ended := &Result{Code: exit.Software}
			_ = json.Unmarshal(message, ended) // If the message is damaged, the code stays a failure.
			result <- ended
		}
	}
}

// scanOutput returns a scanner of lines. It cuts a line of more than 64 KiB into parts, between two characters.
func scanOutput(r io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(r)
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		if n, line, err := bufio.ScanLines(data, atEOF); n > 0 || len(data) < bufio.MaxScanTokenSize {
			return n, line, err
		}
		end := len(data) - 1
		for end > len(data)-utf8.UTFMax && !utf8.RuneStart(data[end]) {
			end--
		}
		return end, data[:end], nil
	})
	return lines
}

// Terminate sends SIGTERM to the command and its descendants.
func (r *Remote) Terminate() { _ = r.messages.Encode(syscall.SIGTERM) }

// Kill kills the command and its descendants.
func (r *Remote) Kill() { _ = r.control.Close() }

// Wait waits until the command has ended, and its output has been passed on. If the supervisor is
// killed, the streams end when its guard has killed the command.
func (r *Remote) Wait() Result {
	result := cmp.Or(<-r.stdoutResult, <-r.stderrResult)
	if err := r.cmd.Wait(); result == nil {
		result = &Result{Code: exit.Software, Crashed: true, Problem: fmt.Sprint("the supervisor of the command has died: ", err)}
	}
	result.Stderr = r.stderr.String()
	result.Output = r.output.String()
	return *result
}

// RunAsSupervisor runs a [Task] if this process is a supervisor, and reports whether it is.
func RunAsSupervisor(args []string) bool {
	if len(args) != 2 || args[0] != supervisorName {
		return false
	}
	signals := CatchSignals()
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // The command must be ended even if nobody reads a message.
	messages := gob.NewDecoder(os.Stdin)
	var o order
	if messages.Decode(&o) != nil {
		return true
	}
	hold := remoteHold{make(chan struct{})}
	go func() {
		defer close(hold.lost)
		for sig := syscall.Signal(0); messages.Decode(&sig) == nil; {
			signals <- sig
		}
	}()
	fmt.Println(o.Mark)
	report, _ := json.Marshal(o.Task.supervise(hold, signals))
	for _, stream := range []*os.File{os.Stdout, os.Stderr} {
		_, _ = fmt.Fprintf(stream, "\n%s%s\n", o.Mark, report)
	}
	return true
}

// command returns the command of the task. It runs in the supervisor.
func (t Task) command() *exec.Cmd {
	cmd := exec.Command(t.Argv[0], t.Argv[1:]...)
	cmd.Env = t.Env
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	t.prepare(cmd)
	if t.Input != "" {
		cmd.Stdin = strings.NewReader(t.Input)
	}
	return cmd
}

func (t Task) supervise(hold Hold, signals chan os.Signal) (r Result) {
	p := &Process{Cmd: t.command(), Hold: hold, OnLost: KillOnLoss, Signals: signals, MaxTime: t.MaxTime, KillAfter: t.KillAfter, IsJob: true, Final: t.Final}
	if err := p.Run(); err != nil {
		r.Code = exit.CodeOf(err)
		r.Problem = err.Error()
	}
	if p.Survivors != "" {
		output.Warnf("%s could not be ended, and may run at the same time as the next attempt", p.Survivors)
		r.Code = exit.Survivors
	}
	select {
	case p.StoppedBy = <-signals: // systemd signals all processes at once, so the command may have exited first.
	default:
	}
	if p.StoppedBy != nil && p.StoppedBy != syscall.SIGHUP {
		r.StoppedBy = SignalName(p.StoppedBy)
	}
	return r
}

// A remoteHold is the hold of the program that has started this supervisor.
type remoteHold struct {
	lost chan struct{}
}

func (h remoteHold) Done() <-chan struct{} { return h.lost }

func (h remoteHold) Err() error {
	select {
	case <-h.lost:
		return errors.New("the lock is lost, or the runner is ending")
	default:
		return nil
	}
}
