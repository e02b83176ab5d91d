//nolint:testableexamples // They need a server, so they are only compiled.
package mongodb_test

import (
	"context"
	"fmt"
	"log"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/mongodb"
)

func ExampleNew() {
	ctx := context.Background()
	client, err := mongo.Connect(options.Client().ApplyURI("mongodb://localhost:27017"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Disconnect(ctx)

	locks, err := mongodb.New(client.Database("app"), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	lock := locks.NewLock("invoices")
	err = core.Do(ctx, lock, func(ctx context.Context) error {
		fmt.Println("fencing token:", core.HandleOf(ctx, lock).Token())
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
