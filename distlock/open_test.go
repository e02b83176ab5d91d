package distlock

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/distlock/internal/catalog"
)

func TestOpenMemory(t *testing.T) {
	p, err := Open(t.Context(), "mem:?lease=30s")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	err = Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
		_, err := p.NewLock("a").TryAcquire(ctx)
		if !errors.Is(err, ErrNotAcquired) {
			t.Errorf("a second acquire: %v; want ErrNotAcquired", err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestOpenWithPassesOwnerAndObserver(t *testing.T) {
	for _, url := range []string{"mem:", "file://" + urlPath(t.TempDir())} {
		var events []EventType
		p, err := OpenWith(t.Context(), url, &Options{
			Owner:    Owner{Program: "importer"},
			Observer: ObserverFunc(func(_ context.Context, e Event) { events = append(events, e.Type) }),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		h, err := p.NewLock("a").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		all, err := p.(Inspector).Inspect(t.Context(), "a")
		if err != nil || len(all) != 1 || len(all[0].Holders) != 1 || all[0].Holders[0].Owner.Program != "importer" {
			t.Errorf("%s: Inspect = %+v, %v; want one holder, importer", url, all, err)
		}
		if err := h.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if len(events) != 2 || events[0] != EventAcquired || events[1] != EventReleased {
			t.Errorf("%s: the observer received %v; want acquired and released", url, events)
		}
	}
}

func TestOptionsAddSchemes(t *testing.T) {
	mine := memory.Scheme()
	mine.Names = []string{"mine", "file"}
	opts := Options{Schemes: NewSchemes().With(mine)}
	for _, url := range []string{"mine:", "file:", "mem:"} {
		p, err := OpenWith(t.Context(), url, &opts)
		if _, ok := p.(*MemoryProvider); !ok {
			t.Fatalf("%s: %T, %v", url, p, err)
		}
		p.Close()
	}
	if _, err := OpenWith(t.Context(), "other:", &opts); err == nil || !strings.Contains(err.Error(), "mine:") {
		t.Errorf("the error does not list the added scheme: %v", err)
	}
	_, err := Open(t.Context(), "mine:")
	if _, unknown := errors.AsType[*lockurl.UnknownSchemeError](err); !unknown {
		t.Errorf("without the options: %v", err)
	}
	if opts == (Options{}) { // Released programs may compare Options.
		t.Error("options with schemes are the zero value")
	}
}

// FuzzOpen checks that no backend panics on a URL, and that all report a bad one as ErrInvalid.
// Nothing is opened.
func FuzzOpen(f *testing.F) {
	for _, seed := range []string{
		"mem:?lease=1s&x", "file:a/b?mode=0660", "redis://a:1,b:2/?mode=redlock", "redis+sentinel://a/m/1", "postgres://u@%2Ftmp/db?mode=table",
		"mysql://u:p@tcp(h:1)/db?ssl-mode=REQUIRED", "sqlite:////a",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, url string) {
		for _, s := range builtinSchemes() {
			u, err := s.ParseURL(url)
			if err == nil && !namesAFile(u) {
				_, err = s.Parse(u, lockurl.Options{})
			}
			if err != nil && !errors.Is(err, ErrInvalid) {
				t.Fatalf("%q: %v does not match ErrInvalid", url, err)
			}
		}
	})
}

// namesAFile reports whether parsing would read a file that the URL names.
func namesAFile(u *lockurl.URL) bool {
	return slices.ContainsFunc([]string{"ca", "sslrootcert", "sslcert", "sslkey", "sslcrl", "sslcrldir", "passfile", "servicefile"}, u.Query.Has)
}

func TestOpenNamesTheMissingImport(t *testing.T) {
	for _, b := range catalog.Backends() {
		hints := map[string]string{"unknown": " " + b.Schemes[0] + ":"}
		for _, scheme := range b.Schemes {
			hints[scheme] = "import github.com/distlock/distlock-go/" + b.Name + " "
		}
		for scheme, want := range hints {
			if _, err := Open(t.Context(), scheme+":"); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", scheme, err, want)
			}
		}
	}
}

func TestOpenRefusesBadURLs(t *testing.T) {
	for _, test := range []struct{ url, want string }{
		{"", `the URL is empty; a URL begins with one of file:, postgres:, postgresql:, mysql:`},
		{"etcd://h", `import github.com/distlock/distlock-go/etcd and set Options.Schemes to distlock.NewSchemes(etcd.Scheme())`},
		{"mongodb://h", `github.com/distlock/distlock-go/distlock/all`},
		{"jdbc:mysql://h/app", `remove "jdbc:"`},
		{"root:hunter2@tcp(h:3306)/app", `no driver for mysql`},
		{`"mem:`, `begins with a quote`},
		{"file:///a\nb", `line break`},
		{"mysql://h/app?strict=true", `no longer has the parameter strict`},
		{"mysql://h/app?password=hunter2", `write mysql://user:password@host/database`},
		{"mysql://h/app?time-zone=x", `neither one of the driver nor a variable of the server`},
		{"mysql://h/app?ssl-ca=ca.pem", `cannot take the parameter ssl-ca`},
		{"mysql://h/app?socket=/a", `both a host and a socket`},
		{"/var/lib/locks", `a directory is written file:///directory`},
		{"host=db password='hunter2", `no scheme`},
		{"ftp://example.com/", `unknown scheme "ftp"; known are`},
		{"FTP://example.com/", `unknown scheme "ftp"`},
		{"mem:?ttl=3s", `unknown parameter "ttl"; did you mean lease?`},
		{"file:///a?ttl=3s", `unknown parameter "ttl"; file: URLs take`},
		{"mem:?leas=3s", `unknown parameter "leas"; mem: URLs take lease`},
		{"mem:?lease=3", `parameter lease is "3"; it must be a duration such as 30s or 1m30s`},
		{"mem:?lease=", `parameter lease is "";`},
		{"mem:?lease=-1s", `it must be a duration such as 30s or 1m30s`},
		{"mem:?lease=3s&lease=4s", `parameter lease is given 2 times`},
		{"mem:?lease=3s;x=1", `is not a list of name=value`},
		{"mem:?lease=%zz", `does not begin an escape`},
		{"mem:?lease=1ms", `the lease is 1ms; it must be at least`},
		{"mem:db", `mem: takes neither a host nor a path`},
		{"mem://localhost", `mem: takes neither a host nor a path`},
		{"mem:#a", `a "#" begins a fragment`},
		{"file:", `the directory is missing`},
		{"file://", `the directory is missing`},
		{"file://localhost/", `the directory is missing`},
		{"file://locks/a", `file: URLs have no host; write file:///directory`},
		{"file://user@/a", `file: URLs have no host`},
		{"file:///a%00b", `zero byte`},
		{"file:///a?mode=rw", `parameter mode is "rw"; it must be permissions in octal, such as 0660`},
		{"file:///a?mode=7777", `it must be permissions in octal`},
		{"file:///a?mode=0060", `the owner must be able to read and write`},
		{"file:///a?polling=yes", `it must be true or false`},
		{"file:///a?idle_files=-1", `it must be a whole number, 0 or more`},
		{"file:///a?check_interval=5", `it must be a duration`},
		{"postgres:host=db password=hunter2", `distlock: open "postgres:": invalid: the server is missing; write postgres://host/database`},
		{"redis:password=hunter2", `distlock: open "redis:": invalid: the server is missing; write redis://host/`},
		{"mem:password=hunter2", `distlock: open "mem:": invalid: mem: takes neither`},
		{"redis://h/?pool=9223372036854775807", `it must be a whole number, 1 or more, and at most 10000`},
		{"redis://a,b,c/?mode=redlock&pool=20000000", `at most 10000`},
		{"redis://a,b,c/?mode=redlock&password=hun&ter2", `a parameter is unknown; write %26 for a "&" in a password`},
		{"postgres://h/?max_waiters=9223372036854775807", `at most 100000`},
		{"file:///a?idle_files=9223372036854775807", `at most 1000000`},
		{"file:///a?check_interval=2000000h", `at most 87600 hours`},
		{"mysql://host", `names one host and a database: mysql://user:password@host/database`},
		{"mysql://a,b/app", `names one host and a database`},
		{"mysql://a%3Ab:hunter2@host/app", `the user has a ":"`},
		{"mysql://host/app?lease=3", `it must be a duration such as 30s`},
		{"mysql://host/app", `this program has no driver for mysql: URLs, because it does not import one: import _ "github.com/go-sql-driver/mysql"`},
		{"sqlite:locks.db", `names a file by its whole path: sqlite:///directory/locks.db`},
		{"sqlite://host/locks.db", `names a file by its whole path`},
		{"sqlite:///locks.db?cache=shared", `unknown parameter "cache"; sqlite: URLs take table, no_create`},
		{"sqlite:///locks.db", `import _ "modernc.org/sqlite"`},
		{"postgres://h/d?mode=tabel", `parameter mode can only be table`},
		{"postgres://h/d?mode=table&allow_pooler=true", `parameter allow_pooler is for advisory locks`},
		{"postgres://h/d?mode=table&table=a.b.c", `it must be a name, or schema.name`},
		{"postgres://h/d?mode=table&sslmode=maybe", `sslmode`},
		{"file:///a?lease=5s", `unknown parameter "lease"; file: URLs take mode, polling`},
	} {
		p, err := Open(t.Context(), test.url)
		if err == nil {
			p.Close()
			t.Errorf("Open(%q) succeeded", test.url)
			continue
		}
		if !errors.Is(err, ErrInvalid) {
			t.Errorf("Open(%q): %v; want an error that matches ErrInvalid", test.url, err)
		}
		if !strings.Contains(err.Error(), test.want) {
			t.Errorf("Open(%q): %v; want it to say %q", test.url, err, test.want)
		}
		if strings.Count(err.Error(), "distlock: ") != 1 {
			t.Errorf("Open(%q): %v; want the operation named once", test.url, err)
		}
	}
}

// A relative directory is resolved at Open.
func TestOpenRelativeDirectory(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	p, err := Open(t.Context(), "file:locks/a%40b")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	t.Chdir(t.TempDir())
	err = Do(t.Context(), p.NewLock("a"), func(context.Context) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "locks", "a@b")); err != nil {
		t.Error(err)
	}
}

func TestNoErrorShowsAPassword(t *testing.T) {
	down := strings.NewReplacer("localhost:1", locktest.Refusing(t), "localhost:2", locktest.Refusing(t))
	for _, scheme := range []string{"file", "postgres", "mysql", "sqlite", "redis", "unix", "mem"} {
		for _, url := range []string{
			"%s://user:hunter2@localhost:1/db",
			"%s://hunter2@localhost:1/db",
			"%s://user:hun/ter2@localhost:1/db",
			"%s://user:hun?ter2@localhost:1/db",
			"%s://user:12?hunter2@localhost:1/db",
			"%s://user:12/hunter2@localhost:1/db",
			"%s://user:12/x@hunter2@localhost:1/db",
			"%s://user:hun#ter2@localhost:1/db",
			"%s://user:hun@ter2@localhost:1/db",
			"%s://user:hunter2%%@localhost:1/db",
			"%s://user:hunter2@localhost:port/db",
			"%s://user:hunter2@localhost:1,localhost:2/db?x=1",
			"%s://user:hunter2@[::1/db",
			"%s:user:hunter2@localhost:1/db",
			"%s:/user:hunter2@localhost:1/db",
			"%s://localhost:1/db?password=hunter2",
			"%s://localhost:1/db?sslpassword=hunter2&x=1",
			"%s://localhost:1/db?password=x&hunter2",
			"%s://localhost:1/db?password=x&y=hunter2",
			"%s://:hunter2@localhost:1/0",
			"%s://user%%3Ahunter2@localhost:1/db",
			"%s://localhost:1,password=hunter2,ssl=True",
			"%s://localhost:1/db;password=hunter2",
			"%s://localhost:1/db&password=hunter2",
			"%s://localhost:1/db?sslmode=require?password=hunter2",
			"%s://localhost:1/db?lease=1s?password=hunter2",
		} {
			if (scheme == "postgres" || scheme == "mysql") && strings.Contains(url, "//hunter2@") {
				continue // There that is a user, whom every message may name.
			}
			url = down.Replace(fmt.Sprintf(url, scheme))
			_, err := Open(t.Context(), url)
			if err == nil {
				t.Errorf("Open(%q) succeeded", url)
				continue
			}
			if text := err.Error(); strings.Contains(text, "hunter2") || strings.Contains(text, "ter2") {
				t.Errorf("Open(%q) shows the password: %v", url, err)
			}
			if !errors.Is(err, ErrInvalid) && !errors.Is(err, ErrUnavailable) {
				t.Errorf("Open(%q): %v; want it to match a sentinel", url, err)
			}
		}
	}
}

// urlPath returns a directory as the path of a URL.
func urlPath(dir string) string {
	path := filepath.ToSlash(dir)
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	return strings.ReplaceAll((&url.URL{Path: path}).EscapedPath(), "@", "%40")
}
