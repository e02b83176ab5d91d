package web

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed" // for the files of the page
	"encoding/base64"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/status"
)

var (
	//go:embed page.html
	pageHTML string
	//go:embed page.css
	pageCSS string
	//go:embed page.js
	pageJS string
)

// pageSize is how many jobs, and how many locks, a page has.
const pageSize = 50

// A page serves /.
type page struct {
	cache    *status.Cache
	lines    func() status.Lines
	refresh  time.Duration
	template *template.Template
	policy   string // lets the browser run the page's own style and script, and load nothing else
}

func newPage(cache *status.Cache, opts Options) *page {
	hash := func(text string) string {
		sum := sha256.Sum256([]byte(strings.ReplaceAll(text, "\r\n", "\n"))) // as the browser reads it
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	return &page{
		cache:   cache,
		lines:   opts.lines,
		refresh: max(opts.Interval, time.Second),
		template: template.Must(template.New("page").Funcs(template.FuncMap{
			"style":  func() template.CSS { return template.CSS(pageCSS) },
			"script": func() template.JS { return template.JS(pageJS) },
			"number": number,
		}).Parse(pageHTML)),
		policy: "default-src 'none'; style-src " + hash(pageCSS) + "; script-src " + hash(pageJS) +
			"; connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'self'",
	}
}

func (p *page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	content := p.content(r.Context(), r.URL.Query())
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Security-Policy", p.policy)
	out := bufio.NewWriterSize(w, 32<<10)
	if p.template.Execute(out, content) != nil || out.Flush() != nil {
		panic(http.ErrAbortHandler) // The browser must not take a part of the page for the whole.
	}
}

// content is what the template shows.
type content struct {
	Backend, Missing string
	Filter           string
	Refresh          int64 // in milliseconds
	Zone             string

	Read, LastReply moment
	Pending, Slow   bool
	Down, LocksErr  string // the texts of errors

	// The totals ignore the filter.
	AllJobs, Attention, Running, Fine int
	Held, Waiters                     int

	Groups   []group
	JobPages pager

	Locks     []lockRow
	LockPages pager
	LockNote  string
}

// A group is the jobs of a page that have one rank.
type group struct {
	ID, Title string
	Jobs      []jobRow
}

func (p *page) content(ctx context.Context, query url.Values) *content {
	view := p.cache.View(ctx)
	now := time.Now()
	c := &content{
		Backend: plain(view.Location), Missing: view.Missing, Filter: strings.TrimSpace(query.Get("q")),
		Refresh: p.refresh.Milliseconds(), Zone: now.Format("MST"),
		Read: momentOf(view.Time, now), LastReply: momentOf(view.LastReply, now), Pending: view.Pending, Slow: view.Slow,
		Down: errorText(view.Err), LocksErr: errorText(view.LocksErr), LockNote: lockNote(view.Kind),
	}
	filter := strings.ToLower(c.Filter)
	matches := func(name string) bool { return filter == "" || strings.Contains(strings.ToLower(name), filter) }
	p.addJobs(ctx, c, view.Jobs, matches, query, now)
	addLocks(c, view.Locks, matches, query, now)
	_, c.Waiters = view.Totals()
	return c
}

// The ranks of jobs, in the order of the page.
const (
	rankAttention = iota
	rankRunning
	rankIdle
	rankFine
	ranks
)

func rankOf(job *distlock.JobStatus) int {
	switch {
	case !job.Healthy():
		return rankAttention
	case job.State == distlock.JobRunning:
		return rankRunning
	case job.State == distlock.JobScheduled, job.State == distlock.JobSkipped, !job.PausedUntil.IsZero(), job.Retired:
		return rankIdle
	}
	return rankFine
}

func (p *page) addJobs(ctx context.Context, c *content, jobs []distlock.JobStatus, matches func(string) bool, query url.Values, now time.Time) {
	var totals [ranks]int
	var ranked [ranks][]*distlock.JobStatus
	for i := range jobs {
		rank := rankOf(&jobs[i])
		totals[rank]++
		if matches(jobs[i].Name) {
			ranked[rank] = append(ranked[rank], &jobs[i])
		}
	}
	c.AllJobs, c.Attention, c.Running, c.Fine = len(jobs), totals[rankAttention], totals[rankRunning], totals[rankFine]

	var onPage []distlock.JobStatus
	for _, job := range paginate(&c.JobPages, slices.Concat(ranked[:]...), query, "jobs") {
		onPage = append(onPage, *job)
	}
	groups := []group{{ID: "attention", Title: "Needs attention"}, {ID: "running", Title: "Running"}, {ID: "idle", Title: "Paused, retired or not yet due"}, {ID: "fine", Title: "Succeeded"}}
	lines := p.lines()
	for i, runs := range p.cache.Histories(ctx, onPage) {
		g := &groups[rankOf(&onPage[i])]
		row := newJobRow(onPage[i], runs, now)
		row.Source = plain(lines[onPage[i].Name].Source)
		g.Jobs = append(g.Jobs, row)
	}
	c.Groups = slices.DeleteFunc(groups, func(g group) bool { return len(g.Jobs) == 0 })
}

// addLocks puts first the locks that have waiters but no holder, and then those with the most waiters.
func addLocks(c *content, locks []distlock.Status, matches func(string) bool, query url.Values, now time.Time) {
	var found []*distlock.Status
	for i := range locks {
		c.Held += min(len(locks[i].Holders), 1)
		if matches(locks[i].Name) {
			found = append(found, &locks[i])
		}
	}
	slices.SortStableFunc(found, func(a, b *distlock.Status) int {
		return cmp.Or(cmp.Compare(min(len(a.Holders), 1), min(len(b.Holders), 1)), cmp.Compare(len(b.Waiters), len(a.Waiters)))
	})
	for _, lock := range paginate(&c.LockPages, found, query, "locks") {
		c.Locks = append(c.Locks, newLockRow(*lock, now))
	}
}

// lockNote says what the list of locks lacks on a kind of backend.
func lockNote(kind string) string {
	switch kind {
	case "postgres":
		return "PostgreSQL stores a key for each lock, and not its name, so only jobs are named. Permits and queues have keys of their own."
	case "file":
		return "Files show only the next waiter of each lock."
	}
	return ""
}

// A pager says which part of a list a page has.
type pager struct {
	First, Last, Total int
	Previous, Next     string // links, or ""
}

// paginate returns the page of a list that a parameter of the query names, or the nearest that exists.
func paginate[T any](p *pager, all []T, query url.Values, param string) []T {
	pages := max((len(all)+pageSize-1)/pageSize, 1)
	n, _ := strconv.Atoi(query.Get(param))
	n = min(max(n, 1), pages)
	link := func(n int) string {
		if n < 1 || n > pages {
			return ""
		}
		to := url.Values{"q": query["q"], "jobs": query["jobs"], "locks": query["locks"]}
		to.Set(param, strconv.Itoa(n))
		return fmt.Sprintf("?%s#%s", to.Encode(), param)
	}
	*p = pager{First: (n-1)*pageSize + 1, Last: min(n*pageSize, len(all)), Total: len(all), Previous: link(n - 1), Next: link(n + 1)}
	return all[p.First-1 : p.Last]
}
