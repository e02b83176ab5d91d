package web

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

func TestHostHeader(t *testing.T) {
	named := []string{"Jobs.example.com"}
	for _, c := range []struct {
		host       string
		hosts      []string
		onLoopback bool
		allowed    bool
	}{
		{"localhost:9790", nil, true, true},
		{"LOCALHOST.", nil, true, true},
		{"127.0.0.1:1", nil, true, true},
		{"[::1]:9790", nil, true, true},
		{"[::1]", nil, true, true},
		{"", nil, true, false},
		{"example.com", nil, true, false},
		{"localhost.example.com:9790", nil, true, false},
		{"127.0.0.1.example.com", nil, true, false},
		{"jobs.example.com:443", named, true, true},
		{"example.com", nil, false, true},
		{"example.com", named, false, false},
		{"localhost", named, false, true},
	} {
		handler := newHandler(nil, Options{Hosts: c.hosts}, c.onLoopback)
		code := func(path string) int {
			request, reply := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
			request.Host = c.host
			handler.ServeHTTP(reply, request)
			return reply.Code
		}
		if got := code("/other"); (got == http.StatusNotFound) != c.allowed || code("/healthz") != http.StatusOK {
			t.Errorf("%+v: the status is %d, and of the probe %d", c, got, code("/healthz"))
		}
	}
}

func TestPagesOutOfRange(t *testing.T) {
	all := make([]int, 2*pageSize+1)
	for page, want := range map[string]pager{
		"":                      {1, 50, 101, "", "?jobs=2&q=a%26b#jobs"},
		"-1":                    {1, 50, 101, "", "?jobs=2&q=a%26b#jobs"},
		"2":                     {51, 100, 101, "?jobs=1&q=a%26b#jobs", "?jobs=3&q=a%26b#jobs"},
		"999999999999999999999": {101, 101, 101, "?jobs=2&q=a%26b#jobs", ""},
	} {
		var got pager
		if part := paginate(&got, all, url.Values{"q": {"a&b"}, "jobs": {page}}, "jobs"); got != want || len(part) != want.Last-want.First+1 {
			t.Errorf("page %q is %+v with %d entries; want %+v", page, got, len(part), want)
		}
	}
}

func TestTextsShowWhatIsInvisible(t *testing.T) {
	for name, want := range map[string]string{
		"größe <b> x": "größe <b> x", "a\nb": `"a\nb"`, "a ": `"a "`, "a\u202eb": `"a\u202eb"`, "a\xff": `"a\xff"`,
	} {
		if got := nameText(name); got != want {
			t.Errorf("the name %q is shown as %q, want %q", name, got, want)
		}
	}
	if got := plain("a\x00\xff\u202e"); got != "a\ufffd\ufffd\ufffd" {
		t.Errorf("the text is shown as %q", got)
	}
}

func TestAPausedSlotIsNotShownAsDue(t *testing.T) {
	now := time.Now()
	for pause, want := range map[time.Duration]string{time.Hour: "in 6 h", 7 * time.Hour: "after the pause"} {
		job := distlock.JobStatus{State: distlock.JobScheduled, NextDue: now.Add(6 * time.Hour), PausedUntil: now.Add(pause)}
		if got := newJobRow(job, nil, now).NextDue.Relative; got != want {
			t.Errorf("with a pause of %v the job is due %q, want %q", pause, got, want)
		}
	}
}

func TestSilentHolders(t *testing.T) {
	now := time.Now()
	render := func(holders ...distlock.Holder) string {
		var html strings.Builder
		if err := newPage(nil, Options{}).template.ExecuteTemplate(&html, "lock", newLockRow(distlock.Status{Holders: holders}, now)); err != nil {
			t.Fatal(err)
		}
		return html.String()
	}
	if html := render(distlock.Holder{}); strings.Contains(html, "silent") {
		t.Errorf("a running holder is shown as %s", html)
	}
	html := render(distlock.Holder{}, distlock.Holder{SilentSince: now.Add(-40 * time.Second)})
	if !strings.Contains(html, "1 silent</span>") || strings.Count(html, "silent for 40") != 1 {
		t.Errorf("a running and a silent holder are shown as %s", html)
	}
}
