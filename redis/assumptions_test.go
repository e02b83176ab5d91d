package redis

import (
	"context"
	"net"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// A choppedConn ends a read in the middle of a message's kind.
type choppedConn struct{ net.Conn }

func (c choppedConn) Read(b []byte) (int, error) {
	return c.Conn.Read(b[:min(len(b), len(">3\r\n$7\r\nmess"))])
}

func TestAssumesGoRedisKeepsAMessageThatArrivesInPieces(t *testing.T) {
	publisher := testserver.Client(t)
	server := publisher.Options()
	target, err := parseURL("redis://"+server.Addr, nil)
	if err != nil {
		t.Fatal(err)
	}
	o := target.clientOptions()
	o.Username = server.Username
	o.Password = server.Password
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := server.Dialer(ctx, network, addr)
		return choppedConn{conn}, err
	}
	client := goredis.NewClient(o)
	defer client.Close()
	sub := client.Subscribe(t.Context(), t.Name())
	defer sub.Close()
	if _, err := sub.ReceiveTimeout(t.Context(), 20*time.Second); err != nil {
		t.Fatal("no confirmation:", err)
	}
	if err := publisher.Publish(t.Context(), t.Name(), "granted").Err(); err != nil {
		t.Fatal(err)
	}
	got, err := sub.ReceiveTimeout(t.Context(), 20*time.Second)
	if message, ok := got.(*goredis.Message); !ok || message.Payload != "granted" {
		t.Fatalf("received %v: %v", got, err)
	}
}
