//go:build linux

package compare

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// startLimit returns the library [Limit]: a lock in memory, whose release sends one byte through a proxy
// like that of the other libraries, and waits until the byte is back, as often as trips says.
func startLimit(roundTrip time.Duration, trips int) (limit Library, stop func(), err error) {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return limit, nil, err
	}
	defer listener.Close()
	proxy, err := faultproxy.Start(listener.Addr().String())
	if err != nil {
		return limit, nil, err
	}
	proxy.SetRoundTrip(roundTrip)
	near, err := new(net.Dialer).DialContext(context.Background(), "tcp", proxy.Addr())
	if err != nil {
		proxy.Close()
		return limit, nil, err
	}
	var echo sync.WaitGroup
	stop = func() {
		proxy.Close()
		_ = near.Close()
		echo.Wait()
	}
	far, err := listener.Accept()
	if err != nil {
		stop()
		return limit, nil, err
	}
	echo.Go(func() {
		defer far.Close()
		_, _ = io.Copy(far, struct{ io.Reader }{far}) // It ends when the proxy is closed.
	})

	held := make(chan struct{}, 1)
	release := func() error {
		defer func() { <-held }()
		message := []byte{0}
		for range trips {
			if _, err := near.Write(message); err != nil {
				return err
			}
			if _, err := near.Read(message); err != nil {
				return err
			}
		}
		return nil
	}
	c := client{close: func() error { return nil }, acquire: func(context.Context, string) (func() error, error) {
		held <- struct{}{}
		return release, nil
	}}
	return Library{Limit, func(context.Context, backends.Endpoint, time.Duration) (client, error) {
		return c, nil
	}}, stop, nil
}
