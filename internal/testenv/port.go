//go:build unix

package testenv

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
)

// Ports are drawn from below every system's range for outgoing connections. A
// server that is down must find its port free when it comes back, and a client
// that keeps dialling a port inside that range ends up connected to itself.
// A Redis Cluster's second port is 10000 above the first, so both ranges count.
const (
	firstPort = 12000
	lastPort  = 21999
	busOffset = 10000
)

// A reservation keeps a port of 127.0.0.1 for one server, also while that starts or is
// down. Otherwise another server could draw the port then, and answer in its place.
//
// It is a socket on the UDP port of that number, which no server here uses. So it holds
// among all processes and users, and ends with its process.
type reservation struct {
	port   int
	socket net.PacketConn
}

// reserve reserves a port, unless it is reserved or somebody listens on it.
func reserve(port int) (r reservation, ok bool) {
	socket, err := net.ListenPacket("udp", address(port))
	if err != nil {
		return reservation{}, false
	}
	r = reservation{port, socket}
	if !bindable(port) || !bindable(port+busOffset) {
		r.release()
		return reservation{}, false
	}
	return r, true
}

// release ends the reservation. It may be called again.
func (r reservation) release() { _ = r.socket.Close() }

// reserveAny reserves a port that is free.
func reserveAny() (reservation, error) {
	for range 200 {
		if r, ok := reserve(firstPort + rand.IntN(lastPort-firstPort+1)); ok {
			return r, nil
		}
	}
	return reservation{}, errors.New("testenv: no free port found")
}

func bindable(port int) bool {
	listener, err := net.Listen("tcp", address(port))
	if err != nil {
		return false
	}
	return listener.Close() == nil
}

func address(port int) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
}

// withPort runs start with reserved ports until one does not turn out to be taken by
// another program in the meantime, which start tells by errPortTaken. If start
// succeeds, the reservation is its server's.
func withPort(start func(reservation) error) error {
	var err error
	for range 5 {
		var at reservation
		if at, err = reserveAny(); err != nil {
			return err
		}
		if err = start(at); err == nil {
			return nil
		}
		at.release()
		if !errors.Is(err, errPortTaken) {
			return err
		}
	}
	return fmt.Errorf("testenv: lost the race for a port five times: %w", err)
}

var errPortTaken = errors.New("testenv: port taken")

// portTaken returns errPortTaken if a server's log says so.
func portTaken(log string) error {
	if strings.Contains(log, "in use") { // EADDRINUSE: "Address already in use".
		return errPortTaken
	}
	return nil
}
