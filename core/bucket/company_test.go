package bucket

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

func TestProofOutlastsYearsAndSweeps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.software = "first"
		must(t, create(t, s.store(t, "a"), "a"))
		time.Sleep(1000 * 24 * time.Hour)
		s.software = "a proxy"
		_, err := s.store(t, "b").Sweep(t.Context(), math.MaxInt64)
		must(t, err)
		s.software = "first"
		s.requests = 0
		if err := create(t, s.store(t, "a"), "b"); err != nil || s.requests != 2 {
			t.Errorf("%v after %d requests", err, s.requests)
		}
	})
}

// Whichever request of a command fails, the result is the same.
func TestOperatorsOutlastOneFailure(t *testing.T) {
	commands := map[string]func(context.Context, *record.Provider) (right bool, err error){
		"ls": func(ctx context.Context, p *record.Provider) (bool, error) {
			all, err := p.List(ctx, "")
			return len(all) == 1, err
		},
		"inspect": func(ctx context.Context, p *record.Provider) (bool, error) {
			all, err := p.Inspect(ctx, "held")
			return len(all) == 1, err
		},
		"gc": func(ctx context.Context, p *record.Provider) (bool, error) {
			n, err := p.Sweep(ctx)
			return n == 2, err
		},
		"doctor": func(ctx context.Context, p *record.Provider) (bool, error) {
			r, err := p.Check(ctx)
			return err == nil && len(r.Warnings) == 0, err
		},
	}
	for name, command := range commands {
		for at, reached := 1, true; reached; at++ {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				s.latency = 300 * time.Millisecond // That leaves time for few races.
				must(t, create(t, s.store(t, "a"), "a"))
				must(t, create(t, s.store(t, "a"), "z"))
				time.Sleep(48 * time.Hour)
				h, err := core.WithTerms(s.provider(t).NewLock("held"), core.Terms{Lease: time.Hour}).Acquire(t.Context())
				must(t, err)
				defer h.Release(t.Context())
				s.busyAt = s.requests + at
				if right, err := command(t.Context(), s.provider(t)); !right || err != nil {
					t.Errorf("%s, request %d: right: %v, %v", name, at, right, err)
				}
				s.mu.Lock()
				defer s.mu.Unlock()
				reached = s.requests >= s.busyAt
			})
		}
	}
}

// A slowLogin is a server whose reads wait for a token.
type slowLogin struct {
	*server
	tokens *Tokens
}

func (s slowLogin) Get(ctx context.Context, path string) (Object, error) {
	if _, err := s.tokens.Get(ctx); err != nil {
		return Object{}, err
	}
	return s.server.Get(ctx, path)
}

func TestCheckWaitsForASlowLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := record.New(storeOn(t, slowLogin{newServer(), &Tokens{Login: func(context.Context, bool) (string, time.Time, error) {
			time.Sleep(55 * time.Second)
			return "token", time.Time{}, nil
		}}}), nil)
		must(t, err)
		defer p.Close()
		_, err = p.Check(t.Context())
		must(t, err)
	})
}

// A namedTwice is a server whose endpoint may name the bucket.
type namedTwice struct {
	*server
	twice bool
}

func (namedTwice) MayNameBucket() bool { return true }

func (n namedTwice) List(ctx context.Context, prefix, cursor string) ([]Entry, string, error) {
	page, _, err := n.server.List(ctx, prefix, cursor)
	switch {
	case n.defect == "no listing":
		return nil, "", StatusError(403, "", "")
	case n.defect == "empty page":
		return nil, "more", nil
	case n.twice && err == nil:
		return nil, "", ErrCondition
	}
	return page, "", err
}

func TestSuspectEndpoints(t *testing.T) {
	for _, c := range []struct{ endpoint, defect, want string }{
		{"http://h/b", "no listing", `"b/p/"`},
		{"http://b.h", "no listing", "<nil>"},
		{"http://h/b", "empty page", "<nil>"},
		{"http://h/b/b", "", `"b/p/"`},
		{"http://h/b/folder", "", `"folder/b/p/"`},
	} {
		s := newServer()
		s.defect = c.defect
		store := NewStore(namedTwice{s, true}, Place{Bucket: "b", Prefix: "p/", Endpoint: c.endpoint}, 0)
		if _, err := store.Read(t.Context(), "a"); !strings.HasSuffix(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestEchoedRequestLosesItsSecrets(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		r.Write(conn)
	}))
	defer echo.Close()
	req, err := http.NewRequest(http.MethodGet, echo.URL+"?sig=hunter2", nil)
	must(t, err)
	if _, err := NewClient().Fetch(req); !strings.Contains(fmt.Sprint(err), "xxxxx") || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v", err)
	}
}

func TestNewEndpointThatNamesTheBucketIsRefused(t *testing.T) {
	s := newServer()
	store := storeOn(t, namedTwice{s, true})
	for step := range 3 { // An outage decides nothing.
		s.busyAt = s.requests + 1 + step
		if err := create(t, store, "a"); !core.Retryable(err) {
			t.Errorf("step %d: %v", step, err)
		}
	}
	_, read := store.Read(t.Context(), "a")
	_, list := store.List(t.Context(), "")
	_, examine := store.Examine(t.Context())
	for _, err := range []error{read, list, examine, create(t, store, "a")} {
		if !errors.Is(err, ErrEndpointNamesBucket) || !core.IsMistake(err) || s.count("") != 0 {
			t.Errorf("%v, with %d objects", err, s.count(""))
		}
	}
}

func TestUsedEndpointThatNamesTheBucketWarns(t *testing.T) {
	s := newServer()
	for want, twice := range []bool{false, true} {
		store := storeOn(t, namedTwice{s, twice})
		must(t, create(t, store, "a"))
		warnings := 0
		p, err := record.New(store, &record.Options{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			if e.Type == core.EventDegraded {
				warnings++
			}
		})})
		must(t, err)
		s.requests = 0
		if _, err := p.Inspect(t.Context(), "a"); err != nil || warnings != want || s.requests != 3 {
			t.Errorf("%d warnings after %d requests: %v", warnings, s.requests, err)
		}
		must(t, p.Close())
		r, err := store.Examine(t.Context())
		must(t, err)
		if len(r.Warnings) != 2*want || strings.Count(fmt.Sprint(r.Warnings), `the prefix "b/p/"`) != 2*want {
			t.Errorf("the warnings are %q", r.Warnings)
		}
	}
}

func TestMessageLosesOnlySecrets(t *testing.T) {
	req := httptest.NewRequest(http.MethodGet, "/?sig=s%2Bg", nil)
	req.Header.Set("Authorization", "Bearer t0ken")
	req.Header.Set("X-Amz-Security-Token", "sess10n")
	const reason = "arn:aws:sts::111122223333:assumed-role/AWSReservedSSO_PlatformDeveloperAccess_0123456789abcdef/aws-go-sdk-1767200000000000000000" +
		" may not use key/1234abcd-12ab-34cd-56ef-1234567890ab. Signature expired: now"
	for message, want := range map[string]string{
		reason:                                  ": " + reason,
		" \n":                                   "",
		"a\r\n\x1b[2J\u202e\xffb":               ": a [2J b",
		"t0ken sess10n s+g s%2Bg s%252Bg k3y.":  ":" + strings.Repeat(" xxxxx", 6),
		"Credential=a/b, Signature=c&d":         ": xxxxx, xxxxx&d",
		"ya29.a-b or eyJa.b.c":                  ": xxxxx or xxxxx",
		"ASIA" + strings.Repeat("A", 16):        ": xxxxx",
		strings.Repeat("0f", 32):                ": xxxxx",
		"'" + strings.Repeat("z", 43) + "=' is": ": 'xxxxx' is",
		strings.Repeat("z/", 60):                ": xxxxx",
		strings.Repeat("é", 700):                ": " + strings.Repeat("é", 600),
	} {
		e := core.Explain(WithMessage(WithFix(StatusError(429, "Code", ""), "fix"), message, req, "", "k3y"))
		if e.Err.Error() != "the server replied 429 Code"+want || e.Fix != "fix" || !errors.Is(&e, record.ErrThrottled) {
			t.Errorf("%q gives %v", message, &e)
		}
	}
}

func FuzzMessage(f *testing.F) {
	f.Add("a\x00", "\n")
	f.Fuzz(func(t *testing.T, before, after string) {
		text := WithMessage(StatusError(500, "", ""), before+"hunter2"+after, nil, "hunter2").Error()
		if strings.Contains(text, "hunter2") || strings.ContainsFunc(text, unicode.IsControl) {
			t.Errorf("got %q", text)
		}
	})
}

func TestStatusClasses(t *testing.T) {
	for want, statuses := range map[core.ErrorClass][]int{
		core.Denied: {401, 403}, core.NotReady: {408, 429, 499, 500}, core.Unsupported: {501}, core.Refused: {409, 412}, core.Misconfigured: {400, 404, 498},
	} {
		for _, status := range statuses {
			e := core.Explain(StatusError(status, strings.Repeat("hunter2", 9)+"ab", ""))
			if e.Class != want || strings.Contains(e.Error(), "hunter2") || strings.HasPrefix(e.Fix, "create") != (status == 404) || !strings.Contains(e.Error(), http.StatusText(status)) {
				t.Errorf("%d: %v (%s)", status, &e, e.Class)
			}
		}
	}
	wantRefusal(t, StatusError(400, "NotImplemented", ""))
}

type codedError string

func (codedError) Error() string       { return "hunter2" }
func (e codedError) ErrorCode() string { return string(e) }

func TestLoginErrorKeepsOnlyTheCode(t *testing.T) {
	for _, c := range []struct {
		err       error
		status    int
		want      string
		transient bool
	}{
		{codedError("AccessDenied"), 400, "replied 400 (AccessDenied)", false},
		{codedError("not a code"), 429, "replied 429", true},
		{errors.New("invalid_client hunter2 AADSTS700024: hunter2"), 0, "found (AADSTS700024)", false},
		{errors.New("hunter2 invalid_grant"), 500, "replied 500 (invalid_grant)", true},
		{&net.OpError{Op: "dial", Err: errors.New("refused")}, 0, "dial: refused", false},
	} {
		err := LoginError(c.err, c.status, false, "")
		if !strings.HasSuffix(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") || core.Retryable(err) != c.transient {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestKeyFileTakesOnlyNewKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inFile string
		f := NewKeyFile("first", "first", func() (string, string) { return inFile, inFile })
		f.Accept = func(login string) bool { return login != "foreign" }
		for i, step := range []struct {
			inFile, want string
			retry        bool
		}{{"first", "first", false}, {"", "first", false}, {"foreign", "first", false}, {"second", "second", true}, {"second", "second", true}, {"second", "second", false}} {
			inFile = step.inFile
			if retry := f.Reload(); retry != step.retry || f.Login() != step.want {
				t.Errorf("step %d: %v, %q", i, retry, f.Login())
			}
			time.Sleep(lateRejections / 2)
		}
		if f = nil; f.Reload() {
			t.Error("no file has new keys")
		}
	})
}

func TestProofOfATable(t *testing.T) {
	s := newServer()
	s.software = "arn"
	start := func() *Prover {
		p := NewTableProver(s, "proof", "probe")
		t.Cleanup(p.Close)
		stored, err := s.Get(t.Context(), "proof")
		must(t, err)
		p.Adopt(stored)
		s.requests = 0
		return p
	}
	for _, defect := range []string{"delete", "never deletes", "weak tags"} {
		s.defect = ""
		must(t, start().Require(t.Context()))
		if text := string(s.objects["proof"].Body); !strings.Contains(text, `"server":"","table":"arn"`) {
			t.Errorf("the proof is %s", text)
		}
		s.defect = defect
		if err := start().Require(t.Context()); err != nil || s.requests != 0 {
			t.Errorf("%v after %d requests", err, s.requests)
		}
		wantRefusal(t, start().Retest(t.Context()))
	}
	p := start()
	p.Close()
	if err := p.Retest(t.Context()); !errors.Is(err, core.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}
