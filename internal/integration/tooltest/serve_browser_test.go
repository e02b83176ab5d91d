//go:build unix

package tooltest

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/internal/testenv/jobscene"
)

var screenshots = flag.String("screenshots", "", "keep the screenshots of the status page in this `directory`")

// A browser fails its test at the first error.
type browser struct {
	*testenv.Chromium
	t *testing.T
}

func openBrowser(t *testing.T, url string) browser {
	t.Helper()
	b := browser{testenv.NewChromium(t), t}
	require.NoError(t, b.Open(url))
	return b
}

func (b browser) eval(expression string, result any) {
	b.t.Helper()
	require.NoError(b.t, b.Eval(expression, result))
}

func (b browser) await(condition string) {
	b.t.Helper()
	require.NoError(b.t, b.Await(condition))
}

// texts returns the text of each element that a selector finds.
func (b browser) texts(selector string) (texts []string) {
	b.t.Helper()
	b.eval(fmt.Sprintf(`[...document.querySelectorAll(%q)].map(e => e.textContent)`, selector), &texts)
	return texts
}

// photograph shows the page on a desktop and a phone, light and dark, and checks that nothing is wider than the screen.
func (b browser) photograph(name string) {
	b.t.Helper()
	backgrounds := make(map[string]bool)
	for screen, s := range map[string]testenv.Screen{
		"light": {Width: 1200}, "dark": {Width: 1200, Dark: true}, "phone": {Width: 360}, "phone-dark": {Width: 360, Dark: true},
	} {
		s.Height, s.Scale = 500, 1
		require.NoError(b.t, b.SetScreen(s))
		require.NoError(b.t, b.Screenshot(filepath.Join(cmp.Or(*screenshots, b.t.TempDir()), name+"-"+screen+".png")))
		var tooWide []string
		b.eval(`[document.documentElement, ...document.querySelectorAll("section")].filter(e => e.scrollWidth > e.clientWidth).map(e => e.nodeName + e.id)`, &tooWide)
		require.Empty(b.t, tooWide, "%s on %s", name, screen)
		var background string
		b.eval(`getComputedStyle(document.body).backgroundColor`, &background)
		backgrounds[background] = true
	}
	require.Len(b.t, backgrounds, 2)
}

const (
	markupName  = `<img src=x onerror="window.injected=1"></summary>&amp;`
	markupCause = `</td></table><script>window.injected=1</script>"'`
	controlName = "tab\tline\nnul\x00\x1b[31m\u202e\"\\"
)

// playEveryState leaves a job in each state, and locks with waiters.
func playEveryState(t *testing.T, url string) {
	t.Helper()
	scene := jobscene.New(url)
	t.Cleanup(func() { require.NoError(t, scene.Close()) })
	const day = 24 * time.Hour
	due := time.Now().Add(-3 * time.Hour).Truncate(time.Minute) // No slot begins during the test.
	job := func(name string, slots ...string) jobscene.Job {
		return jobscene.Job{Name: name, Every: day, Offset: due.Sub(due.Truncate(day)), Takes: time.Minute, Slots: jobscene.Repeat(3, slots...), Cause: "no space left on device"}
	}
	overdue, overTime, markup, future := job("overdue"), job("over-time", "r"), job(markupName, "x"), job("blocked")
	overdue.Missed, overTime.Limit, markup.Cause, future.Missed = 1, time.Hour, markupCause+"\xff\x07", -5
	require.NoError(t, scene.Play(
		job("fine", jobscene.Repeat(20, "x.", "k.", "t.")...), job("running", "r"), job("failed", "xx"), job("timed-out", "t"), job("panicked", "p"),
		job("stopped", "s"), job("interrupted", "k"), job("retrying", "xxr"), job(controlName), job(fmt.Sprintf("long%0996d", 0)),
		overdue, overTime, markup, future,
	))
	for _, host := range []string{"<i>web\xff\x07</i>", "web-2", "web-3"} {
		p, err := scene.Host("<b>deploy</b>", host)
		require.NoError(t, err)
		require.NoError(t, cmp.Or(scene.Use(p.NewLock("<u>deploy")), scene.Use(p.NewSemaphore("resize", 5))))
	}
	p, err := scene.Host("worker", "web-1")
	require.NoError(t, err)
	for _, offset := range []int{0, 1, 0} {
		schedule := distlock.Monthly(time.FixedZone("", 3600*offset))
		_ = distlock.NewJob(p, "two-schedules", schedule, nil).Run(t.Context(), func(context.Context) error { return nil }) // or ErrDone
	}
	err = distlock.NewJob(p, "lost", distlock.Monthly(nil), nil).Run(t.Context(), func(ctx context.Context) error {
		_, err := distlock.Break(ctx, p, distlock.KindLock, "lost")
		require.NoError(t, err)
		<-ctx.Done()
		return ctx.Err()
	})
	require.ErrorIs(t, err, distlock.ErrLost)
}

func TestNightlyPageInChromium(t *testing.T) {
	locktest.Nightly(t)
	d := backends.Named("redis").New(t, backends.Config{Login: true})
	playEveryState(t, d.URL)
	proxy := faultproxy.New(t, d.Addrs[0])
	via, err := d.Via([]string{proxy.Addr()})
	require.NoError(t, err)
	server := startServe(t, via.URL, "--interval=1s", "--timeout=5s")
	b := openBrowser(t, server.url)
	b.await(`document.querySelector(".job") && !document.querySelector(".unread") && document.querySelector(".waiters.some")`)
	b.photograph("states")

	// Each job is in its group, with its state in words.
	var states map[string]string
	b.eval(`Object.fromEntries([...document.querySelectorAll(".job")].map(job =>
		[job.querySelector(".name").textContent.slice(0, 60), job.parentNode.id + ": " + job.querySelector(".state").textContent]))`, &states)
	require.Equal(t, map[string]string{
		"blocked": "attention: blocked", "failed": "attention: failed", "interrupted": "attention: interrupted", "lost": "attention: lost",
		"over-time": "attention: over time", "overdue": "attention: overdue", "panicked": "attention: panicked", "retrying": "attention: running",
		"stopped": "attention: stopped", "timed-out": "attention: timed out", "two-schedules": "attention: succeeded", markupName: "attention: failed",
		"running": "running: running",
		"fine":    "fine: succeeded", strconv.Quote(controlName): "fine: succeeded", fmt.Sprintf("long%056d", 0): "fine: succeeded",
	}, states)
	require.Equal(t, []string{"Needs attention", "Running", "Succeeded", "Locks"}, b.texts("h2"))
	require.Equal(t, "in 21 h", b.texts("#fine .due")[0][len("Next due "):])
	require.Len(t, b.texts("#fine .job:first-of-type .strip i"), 20)
	require.Equal(t, "Waiters 2", b.texts(".lock .waiters")[0])
	require.Equal(t, []string{"redis://" + proxy.Addr() + "/"}, b.texts("#backend"))

	// Texts stay text, and the page has loaded nothing but itself.
	require.Equal(t, markupCause+"\ufffd?", b.texts(".job .cause")[0])
	require.Equal(t, "<u>deploy", b.texts(".lock .name")[0])
	require.Regexp(t, `^<b>deploy</b> \(pid \d+\) on <i>web.*</i>`, b.texts(".lock .holder")[0])
	require.Empty(t, b.texts("main :is(img, script, u), .lock :is(b, i)"))
	b.await(`!window.injected && performance.getEntriesByType("resource").every(e => e.name === location.href)`)
	require.Contains(t, server.await(t, "metrics", "distlock_job_ok"), `distlock_name="tab`+"\t"+`line\nnul`+"\x00\x1b[31m\u202e"+`\"\\"} 1`)

	// One click shows host and cause. A refresh keeps that, the filter and the focus, also when the job changes its group.
	b.eval(`document.querySelector("input").focus()`, nil)
	require.NoError(t, b.Call("Input.insertText", map[string]any{"text": "FAIL"}, nil))
	b.await(`document.querySelectorAll("details").length === 1 && location.search === "?q=FAIL"`)
	const causeIsShown = `[...document.querySelectorAll(".cause")].some(e => e.checkVisibility() && e.textContent === "no space left on device")`
	b.await("!" + causeIsShown)
	b.eval(`document.querySelector(".job .strip i").click()`, nil)
	b.await(causeIsShown)
	run(t, d.URL, 0, "run", "--once-per=month", "--force", "failed", "--", "true")
	b.await(`document.querySelector("#fine .job") && document.querySelectorAll(".job .strip i").length === 6`)
	b.await(causeIsShown + ` && document.activeElement.value === "FAIL" && !document.querySelector("#attention")`)
	b.photograph("opened")
	for _, e := range b.Events {
		require.NotContains(t, []string{"Runtime.exceptionThrown", "Log.entryAdded"}, e.Method, "%s", e.Params)
	}

	require.NoError(t, b.Open(server.url))
	b.await(`document.querySelector(".job")`)
	b.eval(`document.querySelectorAll("details").forEach(e => e.open = true)`, nil)
	b.photograph("all-opened")

	// Old data never passes for new.
	proxy.BlackHole()
	b.await(`document.querySelector("#down") && !document.querySelector("details") && document.title.startsWith("Backend down")`)
	b.photograph("down")
	proxy.Heal()
	b.await(`document.querySelector(".job[open]") && !document.querySelector("#down")`)
	require.NoError(t, server.cmd.Process.Kill())
	b.await(`document.querySelector("#offline").checkVisibility()`)
	b.photograph("offline")
}
