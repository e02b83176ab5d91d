package runner

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// MaxKeptInput is how much of a pipe is kept for further attempts. It is kept in memory, because it may be secret.
const MaxKeptInput = 16 << 20

// A jobInput gives each attempt of one start the same standard input. Otherwise sh or psql would
// find the input used up, do nothing and succeed.
type jobInput struct {
	source *os.File

	isFile bool
	offset int64 // of a file, before the first attempt

	chunks chan []byte // of a pipe or a socket, closed at its end; otherwise nil
	kept   []byte      // what was received from chunks

	used  bool  // by an attempt
	spent error // why no further attempt can have the same input, or nil
}

// newJobInput begins to read source, if that is a pipe or a socket. The goroutine ends with the input
// or with the program, because a read cannot be interrupted.
func newJobInput(source *os.File, argv []string) *jobInput {
	in := &jobInput{source: source}
	// A shell substitutes such a path for <(command).
	for _, path := range regexp.MustCompile(`(/dev|/proc/self)/fd/(\d\d+|[3-9])`).FindAllString(strings.Join(argv, " "), -1) {
		if info, err := os.Stat(path); err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
			in.spent = fmt.Errorf("the pipe %s cannot be read twice; use a file", path)
		}
	}
	switch info, err := source.Stat(); {
	case err != nil, info.Mode()&fs.ModeCharDevice != 0: // A terminal, or the null device.
	case info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0:
		in.offset, err = source.Seek(0, io.SeekCurrent)
		in.isFile = err == nil
	default:
		in.chunks = make(chan []byte)
		go in.read()
	}
	return in
}

func (in *jobInput) read() {
	defer close(in.chunks)
	for {
		chunk := make([]byte, 32<<10)
		n, err := in.source.Read(chunk)
		if err != nil {
			if !errors.Is(err, io.EOF) {
				output.Warn(err)
			}
			return
		}
		in.chunks <- chunk[:n]
	}
}

// open returns the input from its beginning. The caller calls done when the attempt has ended.
func (in *jobInput) open() (stdin *os.File, done func(), err error) {
	if in.used && in.spent != nil { // The attempt had succeeded, but its result could not be stored.
		return nil, nil, in.spent
	}
	in.used = true
	if in.chunks == nil {
		if in.isFile {
			_, err = in.source.Seek(in.offset, io.SeekStart)
		}
		return in.source, func() {}, err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	ended, fed := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(fed)
		in.feed(w, ended)
		_ = w.Close()
	}()
	return r, func() {
		close(ended)
		_, _ = r.Close(), w.Close() // This ends a write that is blocked.
		<-fed
	}, nil
}

// feed writes what was kept and then what arrives, until the input or the attempt has ended.
func (in *jobInput) feed(w io.Writer, ended <-chan struct{}) {
	for chunk, more := in.kept, true; more; {
		if len(chunk) > 0 {
			if _, err := w.Write(chunk); err != nil {
				return
			}
		}
		select {
		case <-ended:
			return
		case chunk, more = <-in.chunks:
		}
		switch {
		case in.spent != nil:
		case len(in.kept)+len(chunk) > MaxKeptInput:
			in.spent = fmt.Errorf("only %d MiB of standard input are kept; redirect it from a file", MaxKeptInput>>20)
		default:
			in.kept = append(in.kept, chunk...)
		}
	}
}
