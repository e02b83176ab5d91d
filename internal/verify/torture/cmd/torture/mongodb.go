//go:build linux && mongodb

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/mongodb"
)

var _ = addScheme(mongodb.Scheme(), lockurl.Scheme{Names: []string{"mongodbclient"}, Parse: parseMongoDBClient})

// parseMongoDBClient opens a provider over an application's client. The parameter via lists the addresses
// at which the client reaches the hosts; weak_client gives it the weakest consistency settings.
func parseMongoDBClient(u *lockurl.URL, _ lockurl.Options) (lockurl.Opener, error) {
	var opts mongodb.Options
	var via string
	var weak bool
	err := u.Apply(lockurl.Text("via", &via), lockurl.Bool("weak_client", &weak),
		lockurl.Duration("lease", &opts.Lease), lockurl.Bool("fifo", &opts.FIFO), lockurl.Bool("polling", &opts.Polling))
	return func(context.Context) (core.Provider, error) {
		dialer := routeDialer{}
		for i, addr := range strings.Split(via, ",") {
			dialer[u.Hosts[i]] = addr
		}
		settings := options.Client().SetHosts(u.Hosts).SetDialer(dialer)
		if weak {
			settings.SetWriteConcern(writeconcern.Unacknowledged()).SetReadConcern(readconcern.Available()).SetReadPreference(readpref.Secondary())
		}
		client, err := mongo.Connect(settings)
		if err != nil {
			return nil, err
		}
		p, err := mongodb.New(client.Database("test"), &opts)
		return mongodbWithClient{p, client}, err
	}, err
}

// A routeDialer maps each host to the address that leads there.
type routeDialer map[string]string

func (d routeDialer) DialContext(ctx context.Context, network, host string) (net.Conn, error) {
	if d[host] == "" {
		return nil, fmt.Errorf("no route to %s", host)
	}
	return new(net.Dialer).DialContext(ctx, network, d[host])
}

type mongodbWithClient struct {
	*mongodb.Provider
	client *mongo.Client
}

func (m mongodbWithClient) Close() error {
	err := m.Provider.Close()
	ended, cancel := context.WithCancel(context.Background()) // The client then waits for no server.
	cancel()
	return errors.Join(err, m.client.Disconnect(ended))
}
