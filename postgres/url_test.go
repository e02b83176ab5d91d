package postgres

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

func TestURLParametersSetOptions(t *testing.T) {
	u, err := Scheme().ParseURL("postgres://h/d?namespace=n&keys=medallion&max_holds=1&holds_per_session=2&max_waiters=3&max_queue=9&wait_slice=4s&" +
		"ping_interval=5s&ping_timeout=6s&server_timeout=7s&idle_timeout=8s&token_sequence=a.b&no_create=true&require_token=true&allow_pooler=true&end_silent_sessions=true")
	if err != nil {
		t.Fatal(err)
	}
	var got Options
	if err := u.Apply(urlParams(&got)...); err != nil {
		t.Fatal(err)
	}
	want := Options{Namespace: "n", Keys: Medallion, MaxHolds: 1, HoldsPerSession: 2, MaxWaiters: 3, MaxQueue: 9,
		WaitSlice: 4 * time.Second, PingInterval: 5 * time.Second, PingTimeout: 6 * time.Second, ServerTimeout: 7 * time.Second,
		IdleTimeout: 8 * time.Second, TokenSequence: "a.b", NoCreate: true, RequireToken: true, AllowPooler: true, EndSilentSessions: true}
	if got != want {
		t.Errorf("the query sets %+v, want %+v", got, want)
	}
}

func TestOpenTakesTheParametersOfAURL(t *testing.T) {
	o := Options{Namespace: "overridden", MaxHolds: 7}
	config, err := parseDSN("postgres://h/d?namespace=n&application_name=a", &o)
	if err != nil {
		t.Fatal(err)
	}
	if _, sent := config.ConnConfig.RuntimeParams["namespace"]; sent || config.ConnConfig.RuntimeParams["application_name"] != "a" {
		t.Errorf("the server gets the parameters %v", config.ConnConfig.RuntimeParams)
	}
	if want := (Options{Namespace: "n", MaxHolds: 7}); o != want {
		t.Errorf("the options are %+v, want %+v", o, want)
	}
	if _, err := Open(t.Context(), "postgres://h/d?max_holds=many", nil); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("a wrong value gives %v", err)
	}
}

func TestOpenReadsAPasswordOrRefusesIt(t *testing.T) {
	for dsn, password := range map[string]string{
		"postgres://u:hun@ter2@h/d":                                "hun@ter2",
		"postgres://u:hun#ter2@h/d":                                "hun#ter2",
		"postgres://u:hun@ter2@h/d?namespace=x":                    "hun@ter2",
		"postgres://u:hun#ter2@h/d?namespace=x":                    "hun#ter2",
		"postgres://u:h#un@ter2@h/d":                               "h#un@ter2",
		"postgres://h/d?dbname=d%20password%3Dhunter2&namespace=x": "",
	} {
		switch config, err := parseDSN(dsn, new(Options)); {
		case password == "" && (!errors.Is(err, core.ErrInvalid) || strings.Contains(err.Error(), "ter2")):
			t.Errorf("%s: the error is %v", dsn, err)
		case password != "" && (err != nil || config.ConnConfig.Password != password || config.ConnConfig.Host != "h"):
			t.Errorf("%s: the error is %v, and the configuration %+v", dsn, err, config)
		}
	}
}

// A URL means what it means to libpq: several hosts, a socket in the place of one, a plus sign.
func TestURLForTheDriver(t *testing.T) {
	for raw, want := range map[string]string{
		"postgres://u:p@%2Frun%2Fpostgresql:1/db?application_name=a+b%2B%20c": "/run/postgresql:1 a+b+ c",
		"postgresql://%2ftmp:5433,[::1]:2,b:1/db?application_name=x":          "/tmp:5433 ::1:2 b:1 x",
		"postgres://%2Ftmp/db?host=a&port=2&application_name=x":               "a:2 x",
		"postgresql+asyncpg://a:1/db?application_name=x":                      "a:1 x",
	} {
		u, err := Scheme().ParseURL(raw + "&sslmode=disable")
		if err != nil {
			t.Fatalf("%s: %v", raw, err)
		}
		config, err := ConfigFromURL(u)
		if err != nil {
			t.Fatalf("%s: %v", raw, err)
		}
		got := fmt.Sprintf("%s:%d ", config.Host, config.Port)
		for _, other := range config.Fallbacks {
			got += fmt.Sprintf("%s:%d ", other.Host, other.Port)
		}
		if got += config.RuntimeParams["application_name"]; got != want {
			t.Errorf("%s means %q, want %q", raw, got, want)
		}
	}
}
