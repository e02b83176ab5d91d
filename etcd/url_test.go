package etcd

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/lockurl"
)

func parse(rawURL string) (target, error) {
	u, err := Scheme().ParseURL(rawURL)
	if err != nil {
		return target{}, err
	}
	return parseURL(u, Options{MaxHold: time.Hour, Lease: time.Minute})
}

func TestURL(t *testing.T) {
	got, err := parse("etcds://app:pw@a,b:1,[::1]/?namespace=/billing/locks&raw_names=true&lease=3s&server_name=etcd")
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"a:2379", "b:1", "[::1]:2379"}; !slices.Equal(got.client.Endpoints, want) || got.client.TLS.ServerName != "etcd" {
		t.Errorf("the client is %+v, want the endpoints %v and the server name", got.client, want)
	}
	want := Options{Namespace: "/billing/locks", RawNames: true, Lease: 3 * time.Second, MaxHold: time.Hour, Timeout: 3 * time.Second, Owner: core.ThisProcess()}
	if got.opts != want {
		t.Errorf("the options are %+v, want %+v", got.opts, want)
	}
}

func TestInvalidURLs(t *testing.T) {
	down := locktest.Refusing(t)
	for url, want := range map[string]string{
		"etcd:":                             "server is missing",
		"etcd://HOST/locks":                 "?namespace=",
		"etcd://%2Ftmp%2Fsocket":            "host:port",
		"etcd://app@HOST":                   "both a user and a password",
		"etcd://user@HOST":                  "both a user and a password",
		"etcd://:s3cr3t@HOST":               "both a user and a password",
		"etcd://app:s3cr3t@HOST?ttl=5s":     "ttl",
		"etcd://HOST?lease=500ms":           "at least 1s",
		"etcd://HOST?namespace=a/":          "slash",
		"etcd://HOST?namespace=a%0A":        "control characters",
		"etcd://HOST?ca=ca.pem":             "etcds://",
		"etcds://HOST?ca=missing.pem":       "missing.pem",
		"etcds://HOST?ca=go.mod":            "no PEM certificate",
		"etcds://HOST?cert=go.mod":          "both cert and key",
		"etcds://HOST?cert=go.mod&key=x.go": "cert and key",
	} {
		_, err := Open(t.Context(), strings.Replace(url, "HOST", down, 1), nil)
		if !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cr3t") {
			t.Errorf("%s: %v; want ErrInvalid with %q", url, err, want)
		}
	}
}

func TestOpenSaysWhyTheServerIsUnreachable(t *testing.T) {
	for _, login := range []string{"", "app:s3cr3t@"} {
		_, err := lockurl.Open(t.Context(), "etcd://"+login+locktest.Refusing(t)+"?timeout=1m", lockurl.Options{}, Scheme())
		if !errors.Is(err, core.ErrUnavailable) || !strings.Contains(err.Error(), "refused") || strings.Contains(err.Error(), "s3cr3t") {
			t.Errorf("with the login %q: %v", login, err)
		}
	}
}

func TestNewRefusesInvalidArguments(t *testing.T) {
	for want, opts := range map[string]*Options{"clientv3.New": nil, "lease": {Lease: -1}, "negative": {Timeout: -1}} {
		if _, err := New(nil, opts); !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v; want ErrInvalid with %q", opts, err, want)
		}
	}
}
