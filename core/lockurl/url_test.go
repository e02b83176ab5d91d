package lockurl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// leaky returns a scheme whose driver puts all that it was given into its error.
func leaky() Scheme {
	return Scheme{Names: []string{"leak", "leak+*"}, Parse: func(u *URL, _ Options) (Opener, error) {
		return func(context.Context) (core.Provider, error) {
			return nil, fmt.Errorf("%w: cannot connect as %v to %v%s with %v", core.ErrUnavailable, u.User, u.Hosts, u.Path, u.Query)
		}, nil
	}}
}

func mustParse(t *testing.T, s Scheme, raw string) *URL {
	t.Helper()
	u, err := s.ParseURL(raw)
	if err != nil {
		t.Fatalf("%q: %v", raw, err)
	}
	return u
}

func TestParts(t *testing.T) {
	for raw, want := range map[string]string{ // user, hosts, path, query
		"leak:":                            "   ",
		"LEAK+driver:dir/sub":              "  dir/sub ",
		"leak:/dir%20a":                    "  /dir a ",
		"leak:///dir/a%40b?x=1":            "  /dir/a@b x=1",
		"leak://a:1,b_c,[::1]:3/0?m=x":     " a:1|b_c|[::1]:3 /0 m=x",
		"leak://user:p%40ss@host":          "user:p%40ss host  ",
		"leak://:p@host?x=1":               ":p host  x=1",
		"leak://u:a/b?c#@tcp(h:1)/db?x=1":  "u:a%2Fb%3Fc%23 h:1 /db x=1",
		"leak://unix(/run/a b.sock)/db":    " %2Frun%2Fa%20b.sock /db ",
		"\uFEFF \"'leak://h/?x=a' \"\r\n":  " h / x=a",
		"leak://h/?x=a%20\n":               " h / x=a+",
		"leak://[fe80::1%25eth0]:1,::1/db": " [fe80::1%25eth0]:1|::1 /db ",
	} {
		u := mustParse(t, leaky(), raw)
		if got := fmt.Sprintf("%s %s %s %s", u.User, strings.Join(u.Hosts, "|"), u.Path, u.Query.Encode()); got != want || u.Scheme != "leak" {
			t.Errorf("%q: %s: %q, want %q", raw, u.Scheme, got, want)
		}
	}
}

func TestSplitHost(t *testing.T) {
	for host, want := range map[string][2]string{
		"a": {"a", ""}, "a:1": {"a", "1"}, ":1": {"", "1"}, "[::1]": {"::1", ""}, "::1": {"::1", ""},
		"[fe80::1%25eth0]:2": {"fe80::1%eth0", "2"}, "%2ftmp%2Fs:3": {"/tmp/s", "3"},
	} {
		if name, port := SplitHost(host); [2]string{name, port} != want {
			t.Errorf("%s: %q %q, want %q", host, name, port, want)
		}
	}
}

func TestBadHosts(t *testing.T) {
	for _, hosts := range []string{"a,,b", "a:x", "a:65536", "a b", "[::1", "a=b", "%41", "%2Ftmp:x", "%2Ftmp%zz", "%2Ftmp%00", "tcp(a"} {
		if u, err := leaky().ParseURL("leak://" + hosts + "/db"); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s is parsed as %v, %v", hosts, u, err)
		}
	}
}

func TestTakeLeavesTheRest(t *testing.T) {
	var (
		text     string
		duration time.Duration
		n, pick  int
		on       bool
	)
	u := mustParse(t, leaky(), "leak://h/?t=a&d=1s&n=3&b=true&c=two&rest=x")
	err := u.Take(Text("t", &text), Duration("d", &duration), Int("n", &n, 1, 3), Bool("b", &on), Choice("c", &pick, map[string]int{"one": 1, "two": 2}))
	if got, want := fmt.Sprintln(text, duration, n, on, pick, u.Encode(), err), "a 1s 3 true 2 leak://h/?rest=x <nil>\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if err := u.Apply(Text("t", &text)); !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), `"rest"; leak: URLs take t`) {
		t.Errorf("Apply: %v", err)
	}
}

func TestNoErrorShowsASecret(t *testing.T) {
	for _, rest := range []string{
		"//user:hunter2@h/db", "//hunter2@h/db", "//user:hun/ter2@h/db", "//user:12?hunter2@h/db", "//user:hun#ter2@h/db", "//user:hun@ter2@h/db",
		"user:hunter2@h/db", "host=h password=hunter2", "//h,password=hunter2", "//h/db;password=hunter2", "///db?password=hunter2",
		"//h/?password=x&hunter2", "//h/?password=x&y=hunter2", "//h/?password:hunter2", "//h/?a=b?pwd=hunter2", "//h/?auth_token=hunter2",
	} {
		_, err := Open(t.Context(), "leak:"+rest, Options{}, leaky())
		if text := err.Error() + Redact("leak:"+rest); strings.Contains(text, "ter2") {
			t.Errorf("%s: %s", rest, text)
		}
	}
}

// An error is hidden only for what may be a secret.
func TestScrubLeavesHarmlessErrors(t *testing.T) {
	s := leaky()
	s.PublicUser = true
	err := errors.New("user root: lease 1s: statement_timeout 5: true")
	for _, raw := range []string{
		"leak://root@h", "leak://root:root@h", "leak://h?statement_timeout=5&password=xyz", "leak://h?password=xyz&lease=1s", "leak://h?allowNativePasswords=true",
	} {
		u := mustParse(t, s, raw)
		if err := u.Take(Duration("lease", new(time.Duration))); err != nil {
			t.Fatal(err)
		}
		if got := u.Scrub(err); !strings.Contains(got.Error(), "root") {
			t.Errorf("%s: %v", raw, got)
		}
	}
}

// A password is found in every form in which drivers quote it, and in nothing that a caller can
// unwrap or print. The text has no gap from which it could be guessed.
func TestScrubbedErrorsKeepWhatTheyMatch(t *testing.T) {
	errPooler := errors.New("a pooler")
	s := leaky()
	s.SafeErrors = []error{errPooler}
	u := mustParse(t, s, "leak://user:p%40ss%20w@host/")
	for _, form := range []string{"p@ss w", "p%40ss%20w", "p@ss%20w", "p%40ss+w"} {
		err := u.Scrub(u.Scrub(fmt.Errorf("%w: %w: login with %s failed: %w", core.ErrUnavailable, errPooler, form, fs.ErrPermission)))
		if text := fmt.Sprintf("%v %#v", err, err); strings.Contains(text, form) || strings.Contains(text, "login") || errors.Unwrap(err) != nil {
			t.Errorf("%s shows %q, or the text around it", text, form)
		}
		if !strings.HasPrefix(err.Error(), "backend is unavailable: a pooler: check the user name and the password") {
			t.Errorf("%v does not name the kind of the error", err)
		}
		if !errors.Is(err, errPooler) || !errors.Is(err, fs.ErrPermission) || errors.Is(err, core.ErrInvalid) {
			t.Errorf("%v matches other sentinels than the original", err)
		}
	}
}

func TestHide(t *testing.T) {
	for text, hidden := range map[string]bool{
		`role "password=hunter2" does not exist`:       true,
		`lookup db;Password=hunter2: no such host`:     true,
		`the token s3cret is unknown`:                  true,
		`password authentication failed`:               false,
		"cannot parse `port=x password=xxxxx`":         false,
		"`port= password=xxxxx`: \"password=hunter2\"": true,
	} {
		cause := errors.New(text)
		err := Hide(cause, "s3cret", "")
		if !errors.Is(err, cause) || strings.Contains(err.Error(), text) == hidden {
			t.Errorf("%s becomes %v", text, err)
		}
	}
}

// A backend's own Open knows only its own scheme.
func TestNoAdviceNamesAnUnknownScheme(t *testing.T) {
	for text, foreign := range map[string]string{"server": "file:", "host=server": "PostgreSQL", "app@tcp(server)/db": "mysql:"} {
		if _, err := leaky().ParseURL(text); !strings.Contains(err.Error(), "leak:") || strings.Contains(err.Error(), foreign) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
