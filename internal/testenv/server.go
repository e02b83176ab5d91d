//go:build unix

package testenv

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"
)

// startTimeout bounds how long a server may take to start. A machine busy with
// other tests takes seconds for what takes 50 ms alone, and minutes for an API
// server, or for a database that replays its log.
const startTimeout = 4 * time.Minute

// Server controls one server program. [Postgres], [Redis] and the others embed
// it. It keeps its port and its data through every stop and start.
// Its methods may be called from several goroutines, and run one at a time.
type Server struct {
	portReservation
	name     string // for errors
	launcher launcher
	ready    func(context.Context) error // nil once the server replies to a client

	mu      sync.Mutex
	current instance // nil while stopped
}

// create reserves a port and starts the server for the first time. The function prepare
// returns the launcher for the port in s; if it fails, it returns any launcher that needs removal.
func (s *Server) create(ctx context.Context, name string, ready func(context.Context) error, prepare func() (launcher, error)) error {
	s.name, s.ready = name, ready
	return withPort(func(at portReservation) (err error) {
		s.portReservation = at
		if s.launcher, err = prepare(); err == nil {
			err = s.Start(ctx)
		}
		if err != nil {
			return errors.Join(err, s.Close())
		}
		return nil
	})
}

// orNil returns the server if it has started, and else only the error.
func orNil[T any](server *T, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	return server, nil
}

// Addr returns the server's host:port.
func (s *Server) Addr() string { return address(s.port) }

// Port returns the server's port on 127.0.0.1.
func (s *Server) Port() int { return s.port }

// PIDs returns the server's processes, the main one first, or nil if it is stopped or in a container.
func (s *Server) PIDs() []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p, ok := s.current.(*process); ok && s.isRunning() {
		return p.tree()
	}
	return nil
}

// Log returns the end of what the server has written to its log.
func (s *Server) Log() string { return s.launcher.log(context.Background()) }

// Running reports whether the server's program runs, which a paused one does.
func (s *Server) Running() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isRunning()
}

func (s *Server) isRunning() bool {
	if s.current == nil {
		return false
	}
	select {
	case <-s.current.done():
		return false
	default:
		return true
	}
}

// Start starts a server that was stopped, killed, or has ended by itself, and
// returns when it replies. A server that runs is left alone.
func (s *Server) Start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isRunning() {
		return nil
	}
	current, err := s.launcher.launch(ctx)
	if err != nil {
		return fmt.Errorf("testenv: start %s: %w", s.name, err)
	}
	s.current = current
	err = retry(ctx, startTimeout, func(ctx context.Context) error {
		select {
		case <-current.done():
			return errNotRunning
		default:
			return s.probe(ctx)
		}
	})
	if err != nil {
		log := s.Log()
		err = fmt.Errorf("testenv: start %s: %w\n%s", s.name, err, log)
		return errors.Join(err, s.kill(), portTaken(log))
	}
	return nil
}

// probe returns nil once the server accepts connections and replies to a client.
// It dials first, because some client libraries log every refused connection.
func (s *Server) probe(ctx context.Context) error {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", s.Addr())
	if err != nil {
		return err
	}
	if err := conn.Close(); err != nil {
		return err
	}
	return s.ready(ctx)
}

// Kill ends the server as kill -9 or a power cut does: all its processes at
// once, without a shutdown. The kernel still closes the clients' connections.
func (s *Server) Kill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kill()
}

func (s *Server) kill() error {
	if !s.isRunning() {
		return nil
	}
	err := s.current.kill()
	if errors.Is(err, errNotRunning) {
		err = nil
	}
	if err == nil {
		<-s.current.done()
	}
	return err
}

// Pause freezes the server as SIGSTOP does: connections stay open and new ones
// are still accepted by the kernel, but nothing gets a reply.
func (s *Server) Pause() error { return s.withInstance(instance.pause) }

// Continue ends a pause.
func (s *Server) Continue() error { return s.withInstance(instance.resume) }

// stop asks the server to end and waits until it has. It returns an error if ctx ends
// first, as when the server is paused or waits for its clients.
func (s *Server) stop(ctx context.Context, how syscall.Signal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isRunning() {
		return nil
	}
	if err := s.current.signal(how); err != nil && !errors.Is(err, errNotRunning) {
		return fmt.Errorf("testenv: stop %s: %w", s.name, err)
	}
	select {
	case <-s.current.done():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("testenv: stop %s: it has not ended: %w", s.name, ctx.Err())
	}
}

func (s *Server) withInstance(do func(instance) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isRunning() {
		return fmt.Errorf("testenv: %s: %w", s.name, errNotRunning)
	}
	return do(s.current)
}

// Close kills the server, removes its data and frees its port.
func (s *Server) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.release()
	if s.launcher == nil {
		return nil
	}
	return errors.Join(s.kill(), s.launcher.remove(context.Background()))
}
