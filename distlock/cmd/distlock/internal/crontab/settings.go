package crontab

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// Settings are what a "# distlock:" comment may say about its job, beside the name.
type Settings struct {
	Attempts   int
	MaxTime    time.Duration
	KillAfter  time.Duration
	RetryDelay time.Duration
	Grace      time.Duration
	CatchUp    time.Duration // as in distlock.JobOptions
	KeepStderr bool
	NoRetry    bool   // as in distlock.JobOptions; --attempts and --retry-delay turn it off
	EveryHost  bool   // the job does not use the backend
	Overlap    bool   // the job holds its lock only to start the command
	PingURL    string // is told of each start and result, or ""; it is a secret
	OnFailure  string // the command that runs after the last failed attempt, or ""
}

// The variables that set the defaults of --ping-url and --on-failure, in a crontab or in the runner's environment.
const (
	PingURLVariable   = "DISTLOCK_PING_URL"
	OnFailureVariable = "DISTLOCK_ON_FAILURE"
)

// Flags returns the flags that change s. Their defaults are the present values.
func (s *Settings) Flags() *flag.FlagSet {
	f := flag.NewFlagSet("", flag.ContinueOnError)
	f.SetOutput(io.Discard)
	length := func(d *time.Duration, name, usage string) { f.Var(duration.Flag(d, *d), name, usage) }
	f.IntVar(&s.Attempts, "attempts", s.Attempts, "start a job at most `N` times for one due time, on all hosts together; 0 is no limit (default: a command that has failed is not repeated)")
	length(&s.MaxTime, "max-time", "end a command when it has run for `DURATION` (default: no limit)")
	length(&s.KillAfter, "kill-after", "send SIGKILL `DURATION` after SIGTERM, at --max-time or after a job has failed")
	length(&s.RetryDelay, "retry-delay", "wait `DURATION` after a failed attempt, then try again on this host or another")
	length(&s.Grace, "grace", "a job is overdue `DURATION` after a due time without a run (default: 5m, or the whole period of an @every that divides a minute, an hour or a day)")
	f.Func("catch-up", "start a due time at most `DURATION` late; 0 also skips it while the last run goes on; takeovers and waits for the backend have no limit (default: until the next one)", func(text string) error {
		d, err := duration.Parse(text)
		if d < 0 {
			return errors.New("the duration must not be negative")
		}
		s.CatchUp = cmp.Or(d, -1)
		return err
	})
	f.BoolVar(&s.KeepStderr, "keep-stderr", s.KeepStderr, "store the last kilobyte of standard error if a job fails")
	f.BoolVar(&s.EveryHost, "every-host", s.EveryHost, "run a job on each host, without the backend")
	f.BoolVar(&s.Overlap, "overlap", s.Overlap, "start a job at each due time, even while earlier runs go on; nobody takes such a run over")
	f.StringVar(&s.PingURL, "ping-url", s.PingURL, "report a success to `URL`, a start to URL/start and a failure to URL/fail; {name} is the job's name (default: $"+PingURLVariable+")")
	f.StringVar(&s.OnFailure, "on-failure", s.OnFailure, "run `COMMAND` after the last failed attempt, with the end of the output as its input (default: $"+OnFailureVariable+")")
	return f
}

// NoteRetryFlags turns NoRetry off if a flag that asks for retries was given, with any value.
func (s *Settings) NoteRetryFlags(given func(flag string) bool) {
	if given("attempts") || given("retry-delay") {
		s.NoRetry = false
	}
}

// Reports reports whether anybody is told of a failure.
func (s *Settings) Reports() bool { return s.PingURL != "" || s.OnFailure != "" }

// Check returns an error for a value that is not valid.
func (s *Settings) Check() error {
	if s.Attempts < 0 || min(s.MaxTime, s.RetryDelay, s.Grace) < 0 {
		return errors.New("--attempts, --max-time, --retry-delay and --grace must not be negative")
	}
	if s.KillAfter <= 0 {
		return errors.New("--kill-after must be longer than 0")
	}
	if strings.HasPrefix(s.OnFailure, "-") {
		return errors.New("--on-failure needs a command")
	}
	for _, quote := range []string{`"`, "'"} {
		if strings.LastIndex(s.OnFailure, quote) == 0 {
			return errors.New("--on-failure lacks the closing quote")
		}
	}
	return checkPingURL(s.PingURL)
}

// checkPingURL returns an error, which does not quote the text, unless that is a URL or "".
func checkPingURL(text string) error {
	u, err := url.Parse(text)
	isHTTP := err == nil && slices.Contains([]string{"http", "https"}, u.Scheme) && u.Hostname() != ""
	switch {
	case text == "":
	case strings.ContainsAny(text, "$ "):
		return errors.New("the ping URL has a space or a $, but a crontab expands no variable; " + PingURLVariable + " may be in the runner's environment")
	case !isHTTP:
		return errors.New("the ping URL must be a valid URL that begins with https:// or http://")
	}
	return nil
}

// splitWords returns the words of a comment up to a #. A word, or the value in --flag=value, may be in quotes.
func splitWords(text string) (words []string) {
	for text = strings.TrimSpace(text); text != "" && text[0] != '#'; text = strings.TrimSpace(text) {
		end := wordLength(text)
		value := 0 // where the value begins
		if text[0] == '-' {
			value = strings.IndexByte(text[:end], '=') + 1
		}
		if value < end && strings.ContainsRune(`'"`, rune(text[value])) {
			closing := value + 1 + strings.IndexByte(text[value+1:], text[value])
			end = closing + wordLength(text[closing:])
		}
		words = append(words, text[:value]+unquote(text[value:end]))
		text = text[end:]
	}
	return words
}

// wordLength returns the number of bytes before the first white space.
func wordLength(text string) int {
	if i := strings.IndexFunc(text, unicode.IsSpace); i >= 0 {
		return i
	}
	return len(text)
}

// maxName is the longest name of a job, in bytes.
const maxName = 200

// parse applies what follows "# distlock:", and returns the name in it, or "".
func (s *Settings) parse(text string) (name string, err error) {
	words := splitWords(text)
	for flags := s.Flags(); ; words = flags.Args()[1:] {
		err := flags.Parse(words)
		quotesURL := err != nil && strings.Contains(err.Error(), "://")
		urlAsName := err == nil && strings.Contains(flags.Arg(0), "://") && strings.Contains(text, "ping-url")
		if quotesURL || urlAsName { // The URL is a secret.
			return "", errors.New("a URL is out of place; write --ping-url URL")
		}
		if err != nil {
			return "", fmt.Errorf("%w; see distlock cron --help", err)
		}
		if flags.NArg() == 0 {
			given := make(map[string]bool)
			flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
			s.NoteRetryFlags(func(flag string) bool { return given[flag] })
			asksForRetries := given["attempts"] || given["retry-delay"]
			if s.Overlap && asksForRetries {
				return "", errors.New("a job with --overlap is never repeated, so it takes neither --attempts nor --retry-delay")
			}
			return name, s.Check()
		}
		if name != "" || strings.ContainsFunc(flags.Arg(0), unicode.IsSpace) {
			return "", errors.New(`"# distlock:" takes one name without spaces, and flags; put a value with spaces in quotes`)
		}
		name = flags.Arg(0)
		if len(name) > maxName || output.Printable(name) != name {
			return "", fmt.Errorf("a name must be printable UTF-8 of at most %d bytes", maxName)
		}
	}
}
