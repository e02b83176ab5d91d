package mongodb

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
)

// parse does what Open does before it contacts a resolver or a server.
func parse(url string) (target, error) {
	u, err := Scheme().ParseURL(url)
	if err != nil {
		return target{}, err
	}
	var o record.Options
	common := commonOptions(&o)
	t, err := parseURL(u, common.Params(), Options{})
	err = cmp.Or(err, common.Complete())
	t.opts = Options{
		Collection: t.opts.Collection, Polling: t.opts.Polling,
		Lease: o.Lease, MaxHold: o.MaxHold, ClockSkew: o.ClockSkew, Poll: o.Poll, FIFO: o.FIFO, Retention: o.Retention,
	}
	return t, u.Scrub(err)
}

func TestURL(t *testing.T) {
	defaults := Options{Collection: DefaultCollection, Lease: 30 * time.Second, ClockSkew: 500 * time.Millisecond, Poll: 50 * time.Millisecond, Retention: 24 * time.Hour}
	polling := defaults
	polling.Polling = true
	for _, c := range []struct {
		url, driverURL, database string
		opts                     Options
	}{
		{"mongodb://a", "mongodb://a/", DefaultDatabase, defaults},
		{"mongodb://a:1,[::1]:2?replicaSet=rs0", "mongodb://a:1,[::1]:2/?replicaSet=rs0", DefaultDatabase, defaults},
		{"mongodb://u:p%40%3A%2F@a/app", "mongodb://u:p%40%3A%2F@a/app", "app", defaults},
		{"mongodb://u:p@a/admin?database=app", "mongodb://u:p@a/admin", "app", defaults},
		{"mongodb://u:p@a/admin", "mongodb://u:p@a/admin", DefaultDatabase, defaults},
		{"mongodb://a/app?maxPoolSize=1", "mongodb://a/app?maxPoolSize=1", "app", polling},
		{"mongodb+srv://u:p@a.b.invalid/?w=1&srvMaxHosts=2", "mongodb+srv://u:p@a.b.invalid/?srvMaxHosts=2&w=1", DefaultDatabase, defaults},
		{
			"mongodb://a/app?collection=c&lease=1m&max_hold=1h&clock_skew=2s&polling=true&poll=1s&fifo=true&retention=2h", "mongodb://a/app", "app",
			Options{Collection: "c", Lease: time.Minute, MaxHold: time.Hour, ClockSkew: 2 * time.Second, Polling: true, Poll: time.Second, FIFO: true, Retention: 2 * time.Hour},
		},
	} {
		got, err := parse(c.url)
		if err != nil {
			t.Errorf("%s: %v", c.url, err)
		} else if got.url.Encode() != c.driverURL || got.database != c.database || got.opts != c.opts {
			t.Errorf("%s: the driver gets %s; database %s, options %+v", c.url, got.url.Encode(), got.database, got.opts)
		}
	}
}

// The driver reads the same from the URL that it gets as from the URL that the user wrote.
func TestURLsThatTheDriverAccepts(t *testing.T) {
	for url, ignored := range map[string][]string{
		"mongodb://account:key==@a:10255/?ssl=true&retrywrites=false&appName=@account@":       nil,
		"mongodb://u:p@a/admin?tls=true&replicaSet=rs0":                                       nil,
		"mongodb://u:p@a/$external?authMechanism=PLAIN":                                       nil,
		"mongodb://u#1:p?#;&+=@a/app":                                                         nil,
		"mongodb://u:p;q@a/app#1?w=1;journal=true;appName=a#b+c":                              nil,
		"mongodb://u:p@,a,,b%3A1,/app?":                                                       nil,
		"mongodb://%2Ftmp%2Fm.sock,[::1]:1,/?w=1;&appName=":                                   nil,
		"mongodb://u:p@a/?readPreference=nearest;readPreferenceTags=dc:x;readPreferenceTags=": nil,
		"mongodb://a/?3t.uriVersion=3&tlsAllowInvalidHostnames=true&proxyPassword=x":          {"3t.uriVersion", "tlsAllowInvalidHostnames"},
	} {
		want := options.Client().ApplyURI(url)
		got, err := parse(url)
		if err = cmp.Or(want.Validate(), err); err != nil {
			t.Errorf("%s: %v", url, err)
			continue
		}
		settings := func(o *options.ClientOptions) []any {
			return []any{o.Auth, o.Hosts, o.AppName, o.ReplicaSet, o.RetryWrites, o.WriteConcern, o.ReadPreference, o.TLSConfig != nil}
		}
		if !reflect.DeepEqual(settings(options.Client().ApplyURI(got.url.Encode())), settings(want)) || !slices.Equal(got.ignored, ignored) {
			t.Errorf("%s: the driver gets %s, and %q are ignored", url, got.url.Encode(), got.ignored)
		}
	}
}

func TestInvalidURL(t *testing.T) {
	for url, want := range map[string]string{
		"mongodb:":                 "the server is missing",
		"mongodb://u:hunter2@/app": "the server is missing",
		"mongodb+srv://u:hunter2@a.b.invalid:27017":       "one host name and no port",
		"mongodb+srv://a.b.invalid,c.d.invalid":           "one host name and no port",
		"mongodb://u:hunter2@a/?database=admin":           "by the parameter database",
		"mongodb://u:hun@te/ter2@a/app":                   `write %2F for "/"`,
		"mongodb://u:hun@te?ter2=ter2@a/app":              `write %2F for "/"`,
		"mongodb://u:hunter2@a/?colection=c":              `unknown parameter "colection"`,
		"mongodb://u:hunter2@a/?Database=c":               `unknown parameter "Database"`,
		"mongodb://u:hunter2@a/?clockSkew=1s":             `unknown parameter "clockSkew"`,
		"mongodb://u:hunter2@a/?w=1;laese=1s":             `unknown parameter "laese"`,
		"mongodb://u:hunter2@a/?namespace=c":              `unknown parameter "namespace"`,
		"mongodb://a/?database=local":                     "belongs to the server",
		"mongodb://a/x.y":                                 "the name of the database",
		"mongodb://a/?collection=system.js":               "the name of the collection",
		"mongodb://a/?collection=%ff":                     "valid UTF-8",
		"mongodb://a/?clock_skew=2h":                      "ClockSkew",
		"mongodb://u:hunter2@a/?leese=5s":                 `unknown parameter "leese"`,
		"mongodb://a/?password=hunter2":                   "the password belongs before the hosts",
		"mongodb://u:hunter2@a/?maxPoolSize=many":         "invalid",
		"mongodb://u:hunter2@a,b/?directConnection=true":  "direct connection",
		"mongodb://u:hunter2@a/?readPreference=hunter2":   "read preference",
		"mongodb://a/?srvMaxHosts=1":                      "invalid",
		"mongodb://u:hun/ter2@a/":                         `write %2F for "/"`,
		"mongodb://a/?tlsCAFile=testdata/no-such-file.ca": "TLS CA file",
	} {
		if _, err := parse(url); !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "ter2") {
			t.Errorf("%s: got %v, want %q", url, err, want)
		}
	}
}

func TestInvalidOptions(t *testing.T) {
	if _, err := New(nil, nil); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("without a database: %v", err)
	}
	if _, err := Open(t.Context(), "mongodb://"+locktest.Refusing(t)+"/?lease=1ms", nil); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("with a short lease: %v", err)
	}
}

func TestServerDown(t *testing.T) {
	p, err := Open(t.Context(), "mongodb://u:hunter2@"+locktest.Refusing(t)+"/?serverSelectionTimeoutMS=50", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	_, err = p.NewLock("x").TryAcquire(t.Context())
	if !errors.Is(err, core.ErrUnavailable) || errors.Is(err, errors.ErrUnsupported) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v", err)
	}
}
