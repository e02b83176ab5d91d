//nolint:testableexamples // They need a server, so they are only compiled.
package kubernetes_test

import (
	"context"
	"log"

	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/kubernetes"
)

// A program that has a *rest.Config already, as an operator does, passes it to New.
func ExampleNew() {
	config, err := rest.InClusterConfig()
	if err != nil {
		log.Print(err)
		return
	}
	p, err := kubernetes.New(config, "billing", nil)
	if err != nil {
		log.Print(err)
		return
	}
	defer p.Close()
	err = core.Do(context.Background(), p.NewLock("invoices"), func(ctx context.Context) error {
		log.Print("only one pod runs this")
		return nil // ctx ends if the lock is lost
	})
	if err != nil {
		log.Print(err)
	}
}
