package wire

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// The user's client answers a login that times out with another, which only its ReadTimeout ends.
func TestCloseInAnOutageTakesOneTimeout(t *testing.T) {
	const timeout = 5 * time.Second
	synctest.Test(t, func(t *testing.T) {
		client := goredis.NewClient(&goredis.Options{
			Addr: "127.0.0.1:1", ReadTimeout: timeout,
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				here, there := net.Pipe()
				t.Cleanup(func() { _ = here.Close() })
				go func() { _, _ = io.Copy(io.Discard, there) }()
				return here, nil
			},
		})
		defer client.Close()
		d, err := NewDeployment(client, Config{Timeout: timeout, ReleaseTimeout: timeout})
		if err != nil {
			t.Fatal(err)
		}
		if d.Call(t.Context(), d.Plain("", "ping")) == nil {
			t.Fatal("the silent server has replied")
		}
		renewal := d.Plain("", "ping")
		renewal.AwaitUntil = time.Now().Add(3 * timeout)
		d.SendSeparately(renewal)
		time.Sleep(time.Second)
		d.Send(d.Plain("", "ping"))
		time.Sleep(time.Millisecond)
		began := time.Now()
		d.Close(nil)
		if took := time.Since(began); took > timeout {
			t.Errorf("Close took %v", took)
		}
	})
}
