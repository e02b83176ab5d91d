//nolint:testableexamples // They need a server, so they are only compiled.
package etcd_test

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/etcd"
)

// This provider uses the application's client, and shares its locks with concurrency.Mutex.
func ExampleNew() {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{"localhost:2379"}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	p, err := etcd.New(client, &etcd.Options{RawNames: true})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()

	lock := p.NewLock("/jobs/report")
	err = core.Do(context.Background(), lock, func(ctx context.Context) error {
		log.Println("holding with the token", core.HandleOf(ctx, lock).Token())
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
