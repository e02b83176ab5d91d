package lockurl

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// FuzzParse checks that no URL makes the parser panic or show a password, that its errors match
// ErrInvalid, and that a URL that was written from parts is parsed into the same parts.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"", ":", "leak:", "leak:?lease=1s&x", "leak:a/b?x=%zz", "leak://a:1,b:2/?x=y", "leak://[::1]:5/", "' leak://u:p@tcp(h:1)/d'", "leak://unix(/a)/d",
	} {
		f.Add(seed, "hunter2")
	}
	f.Add("leak://%2Fa:1/", "a/b")
	f.Add("leak://u:p@h/?password=x&y", "a?b@c#d%")
	f.Fuzz(func(t *testing.T, raw, password string) {
		if _, err := leaky().ParseURL(raw); err != nil && !errors.Is(err, core.ErrInvalid) {
			t.Fatalf("%q: %v does not match ErrInvalid", raw, err)
		}
		if shown := Redact(raw); strings.Contains(shown, "@") && !strings.Contains(raw, "%40") {
			t.Fatalf("%q: %s has an @, which may follow a password", raw, shown)
		}
		if err := roundTrip(leaky().ParseURL, raw, password); err != nil {
			t.Fatal(err)
		}

		// The same password, escaped as it should be, or not at all.
		secret := "s3cr3t" + password + "s3cr3t"
		for _, written := range []string{url.QueryEscape(secret), url.PathEscape(secret), secret} {
			_, err := Open(t.Context(), "leak://user:"+written+"@host:1/db", Options{}, leaky())
			if err == nil || strings.Contains(err.Error(), "s3cr3t") {
				t.Fatalf("password %q, written %q: %v", secret, written, err)
			}
		}
	})
}

// roundTrip writes a URL with one and two in every part that may have any character. It returns
// an error if parse finds other parts there, or in the result of Encode.
func roundTrip(parse func(string) (*URL, error), one, two string) error {
	one, two = strings.ReplaceAll(one, "\x00", ""), strings.ReplaceAll(two, "\x00", "")
	if len(embeddedSecrets("/"+one)) > 0 {
		return nil // Such a path is refused.
	}
	raw := "leak://" + escape(one) + ":" + escape(two) + "@a:1,[::1]:2/" + escape(one) + "?x=" + escape(two) + "&y=" + escape(one)
	want := []string{one, two, "a:1|[::1]:2", "/" + one, two, one}
	for range 2 {
		u, err := parse(raw)
		if err != nil {
			return fmt.Errorf("%q: %w", raw, err)
		}
		password, _ := u.User.Password()
		got := []string{u.User.Username(), password, strings.Join(u.Hosts, "|"), u.Path, u.Query.Get("x"), u.Query.Get("y")}
		if !slices.Equal(got, want) {
			return fmt.Errorf("%q is parsed as %q, want %q", raw, got, want)
		}
		raw = u.Encode()
	}
	return nil
}

// escape writes every byte of s as %XX, which no part of a URL takes for anything else.
func escape(s string) string {
	var escaped strings.Builder
	for _, b := range []byte(s) {
		fmt.Fprintf(&escaped, "%%%02X", b)
	}
	return escaped.String()
}

func TestRoundTripNoticesAWrongParse(t *testing.T) {
	for name, corrupt := range map[string]func(u *URL){
		"the user is the password": func(u *URL) { u.User = url.UserPassword("p", u.User.Username()) },
		"a host is lost":           func(u *URL) { u.Hosts = u.Hosts[:1] },
		"a space becomes a plus":   func(u *URL) { u.Path = strings.ReplaceAll(u.Path, " ", "+") },
		"a value is cut":           func(u *URL) { u.Query.Set("x", strings.TrimSpace(u.Query.Get("x"))) },
	} {
		faulty := func(raw string) (*URL, error) {
			u, err := leaky().ParseURL(raw)
			if err == nil {
				corrupt(u)
			}
			return u, err
		}
		if roundTrip(faulty, "a b", "c ") == nil {
			t.Errorf("roundTrip does not notice that %s", name)
		}
	}
}

// A password that occurs in the fix costs the fix, and not the class.
func TestScrubKeepsTheClass(t *testing.T) {
	err := mustParse(t, leaky(), "leak://user:port@host/").Scrub(&core.BackendError{Class: core.Unreachable, Err: errors.New("EOF"), Fix: "check the port"})
	if core.Explain(err).Class != core.Unreachable || strings.Contains(err.Error(), "port") {
		t.Errorf("%v has the class %q", err, core.Explain(err).Class)
	}
}
