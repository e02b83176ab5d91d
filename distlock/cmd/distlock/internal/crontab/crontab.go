// Package crontab reads a crontab. No message quotes a command or the value of a variable, which may have a password.
package crontab

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// The limits of a crontab.
const (
	MaxSize   = 1 << 20 // bytes
	MaxJobs   = 10_000
	maxLine   = 64 << 10 // bytes; Linux refuses an argument of twice that
	maxErrors = 20
)

// A Dialect says whose reading applies where cron(8) and supercronic differ. Without one, a line that
// would run another command or at other times is an error.
type Dialect string

// The dialects.
const (
	Cron        Dialect = "cron"
	Supercronic Dialect = "supercronic" // six time fields end with the year
	Ofelia      Dialect = "ofelia"      // six time fields begin with the second, and % is literal
)

const chooseDialect = "choose with --dialect cron or --dialect supercronic"

// Options say how to read a crontab.
type Options struct {
	Dialect  Dialect
	Zone     *time.Location // until the crontab sets CRON_TZ
	System   bool           // each job has a user before its command; Parse also detects that
	User     string         // of all jobs, if the file is one user's own; no line can then name another
	Defaults Settings
	Host     Host
}

// A File is a crontab without errors.
type File struct {
	Jobs     []Job
	Warnings []error // each names its line
	Backend  string  // the last value of DISTLOCK_URL, or ""
}

// A Job is one line with a command.
type Job struct {
	Settings
	Line       int
	Name       string
	Named      bool // by a comment
	Expression string
	Zone       *time.Location
	Schedule   distlock.Schedule // nil: @reboot, or the line is turned off by a date that does not exist
	User       string            // or ""
	Shell      string
	Command    string
	Input      string
	Env        []string // the assignments that apply, in order

	// The runner sets these.
	File      string // the path of the crontab
	Suspended bool   // the line may have gone by mistake, so it neither runs nor is retired
}

// AtReboot reports whether the job runs when the runner starts.
func (j *Job) AtReboot() bool { return j.Expression == "@reboot" }

// Same reports whether two jobs differ only in their place in the file.
func (j *Job) Same(o *Job) bool {
	return j.Name == o.Name && j.Settings == o.Settings && j.Expression == o.Expression && j.Zone.String() == o.Zone.String() &&
		j.User == o.User && j.Command == o.Command && j.Input == o.Input && slices.Equal(j.Env, o.Env) && j.Suspended == o.Suspended
}

// ReadFile returns a file, or enough of it to see that it is larger than MaxSize.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, MaxSize+1))
}

// Parse reads the text of a crontab. The error has a line of text for each of the first lines that are wrong.
func Parse(text string, opts Options) (*File, error) {
	switch {
	case len(text) > MaxSize:
		return nil, fmt.Errorf("the file is larger than %d MiB", MaxSize>>20)
	case strings.HasPrefix(text, "\xff\xfe"), strings.HasPrefix(text, "\xfe\xff"):
		return nil, errors.New("the file is in UTF-16; save it as UTF-8")
	}
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n")
	if opts.System || opts.User != "" { // Only cron(8) has such files.
		opts.Dialect = cmp.Or(opts.Dialect, Cron)
	}
	p := &parser{Options: opts, patterns: newPatterns(), zone: opts.Zone, values: map[string]string{}, names: map[string]int{}, copies: map[string]int{}, users: map[string]bool{}}
	p.next.Settings = opts.Defaults
	if opts.Dialect == Supercronic { // All assignments apply to all lines.
		p.read(lines, p.assignment.MatchString)
		p.read(lines, func(line string) bool { return !p.assignment.MatchString(line) })
	} else {
		p.read(lines, func(string) bool { return true })
	}
	if p.foundUserColumn() {
		return parseWithUsers(text, opts, p.userLine)
	}
	if p.next.Line != 0 && len(p.errs) == 0 {
		p.errs = append(p.errs, atLine(p.next.Line, errNoJobLine))
	}
	if len(p.errs) > 0 {
		return nil, errors.Join(p.errs...)
	}
	p.file.Backend = p.values["DISTLOCK_URL"]
	return &p.file, nil
}

var errNoJobLine = errors.New(`no job follows this "# distlock:" comment; remove it together with its job`)

func atLine(n int, err error) error { return fmt.Errorf("line %d: %w", n, err) }

type parser struct {
	Options
	patterns
	file      File
	errs      []error
	userLine  int // a line that shows a column of users, or 0
	plainLine int // a line that shows none, or 0

	line      int    // the number of the present line
	next      Job    // what a comment has said about the next job; Line is that of the comment, or 0
	nextFlags string // the text of that comment
	zone      *time.Location
	env       []string          // the assignments so far; jobs share it
	values    map[string]string // the same, by name
	names     map[string]int    // the line of each job
	copies    map[string]int    // how many lines have had each default name
	users     map[string]bool   // the replies of Host.HasUser
}

func (p *parser) warn(format string, args ...any) {
	p.file.Warnings = append(p.file.Warnings, atLine(p.line, fmt.Errorf(format, args...)))
}

func (p *parser) read(lines []string, wanted func(line string) bool) {
	for i, line := range lines {
		line = strings.TrimSpace(strings.TrimPrefix(line, "\ufeff")) // Files that were joined have several marks.
		if line == "" || len(p.errs) == maxErrors || !wanted(line) {
			continue
		}
		p.line = i + 1
		if err := p.readLine(line); err != nil {
			p.errs = append(p.errs, atLine(p.line, err))
		}
	}
}

func (p *parser) readLine(line string) error {
	switch m := p.assignment.FindStringSubmatch(line); {
	case len(line) > maxLine:
		return fmt.Errorf("the line is longer than %d KiB", maxLine>>10)
	case strings.Contains(line, "\x00"):
		return errors.New("the line has a zero byte, so this is no text in UTF-8")
	case line[0] == '#':
		return p.readComment(line)
	case m != nil:
		return p.assign(m[1], unquote(m[2]))
	}
	return p.readJob(line)
}

// take returns what a comment has said about the present job, and forgets it.
func (p *parser) take() Job {
	job := p.next
	p.next = Job{Settings: p.Defaults}
	return job
}

func (p *parser) readComment(line string) (err error) {
	prefix := p.comment.FindString(line)
	if prefix == "" {
		if p.noColon.MatchString(line) {
			p.warn(`this comment has no effect; a name and flags follow "# distlock:", with the colon`)
		}
		// The name of a job that is commented out must not pass to the next job.
		if p.next.Line != 0 && p.isJob(strings.TrimLeft(line, "# \t")) {
			p.warn("this job is commented out, so the comment in line %d is ignored", p.take().Line)
		}
		return nil
	}
	if unused := p.take(); unused.Line != 0 {
		return fmt.Errorf(`a job takes one "# distlock:" comment, and that of line %d has had no job yet`, unused.Line)
	}
	p.next.Line = p.line
	p.nextFlags = line[len(prefix):]
	p.next.Name, err = p.next.parse(p.nextFlags)
	return err
}

func (p *parser) isJob(line string) bool {
	fields, command := p.cutFields(line)
	_, err := p.schedule(fields, Supercronic)
	if err != nil {
		_, err = p.schedule(fields, Ofelia)
	}
	return err == nil && command != ""
}

func (p *parser) assign(name, value string) (err error) {
	isZone := name == "CRON_TZ" || name == "TZ"
	if _, rest := cutWord(value); isZone && strings.ContainsAny(rest, "*@") { // robfig/cron takes a zone before the time fields.
		return errors.New("the time zone needs a line of its own, above the job, as CRON_TZ=ZONE")
	}
	if _, rest := cutWord(value); p.isJob(rest) {
		p.warn("the whole line is the value of %s, and no job; give the variable a line of its own", name)
	}
	if continues(value, p.shell()) {
		p.warn("the backslash is a part of the value; a crontab does not join lines")
	}
	switch name {
	case "CRON_TZ":
		if value == "" {
			p.zone = p.Zone
		} else if p.zone, err = LoadZone(value); err != nil {
			return err
		}
	case "TZ":
		if p.values["CRON_TZ"] == "" && value != p.zone.String() {
			p.warn("TZ applies only to the commands; CRON_TZ sets the zone of the schedules")
		}
	case "MAILTO":
		if value != "" {
			p.warn("MAILTO has no effect: the output is logged, and no mail is sent; --on-failure can send one")
		}
	case "PATH":
		if strings.Contains(value, "$") {
			p.warn("a crontab does not expand the $ in PATH")
		}
	case "SHELL":
		if dir, program := filepath.Split(value); value != "" && !p.Host.HasProgram(program, dir) {
			p.warn("SHELL is no program on this host; it must be the path of a shell, without arguments")
		}
	case PingURLVariable, OnFailureVariable:
		if err := p.setReport(name, value); err != nil {
			return err
		}
	case "RANDOM_DELAY":
		return errors.New("RANDOM_DELAY is not supported; remove it, or let the command sleep")
	}
	if p.Dialect == "" && len(p.file.Jobs) > 0 && name != "MAILTO" {
		p.warn("%s applies only to the lines after it, as in cron, but in supercronic to all; %s", name, chooseDialect)
	}
	p.values[name] = value
	p.env = append(p.env, name+"="+value)
	return nil
}

// setReport changes the default of --ping-url or --on-failure for the lines that follow.
func (p *parser) setReport(variable, value string) error {
	if _, again := p.values[variable]; again && p.Dialect == Supercronic {
		p.warn(`in this dialect the last %s applies to all lines; use a flag in a "# distlock:" comment for one line`, variable)
	}
	if variable == OnFailureVariable {
		p.Defaults.OnFailure = value
	} else {
		p.Defaults.PingURL = value
	}
	p.next.Settings = p.Defaults
	if p.next.Line != 0 {
		_, _ = p.next.parse(p.nextFlags) // The comment still wins. Its errors have been reported.
	}
	return checkPingURL(p.Defaults.PingURL)
}

func (p *parser) readJob(line string) (err error) {
	job := p.take()
	fields, command := p.cutFields(line)
	switch first, _ := cutWord(command); {
	case len(p.file.Jobs) == MaxJobs:
		return fmt.Errorf("a crontab may have %d jobs", MaxJobs)
	case fields[0] == "export":
		return errors.New("write NAME=value without export")
	case !strings.ContainsAny(line[:1], "0123456789*@~?"):
		return errors.New("this is no comment, no NAME=value and no job, which begins with five time fields")
	case strings.ContainsRune(strings.Join(fields, ""), '\u00a0'):
		return errors.New("the time fields have a no-break space; type them again")
	case command == "" || command[0] == '#' || command[0] == '%':
		return errors.New("a job needs five time fields, or a word such as @daily, and then a command")
	case p.timeField.MatchString(first):
		return errors.New("there are too many time fields")
	case fields[0] == "@every" && isDuration(first):
		return errors.New("@every takes one duration: " + everyRule)
	case command[0] == '-':
		return errors.New("options before the command, such as -n, are not supported")
	}
	withUser := command
	job.User = p.User
	if p.System {
		if job.User, command, err = p.cutUser(command); err != nil {
			return err
		}
	} else if p.hasUserColumn(command) {
		p.userLine = p.line
	} else {
		p.plainLine = p.line
	}
	if job.Schedule, err = p.schedule(fields, p.Dialect); err != nil {
		return err
	}
	p.checkProgram(command)
	if job.Command, job.Input, err = p.readCommand(command); err != nil {
		return err
	}
	if err := p.checkCommand(job.Command); err != nil {
		return err
	}
	p.checkSteps(fields)
	job.Line = p.line
	job.Expression = strings.Join(fields, " ")
	job.Zone = p.zone
	job.Env = slices.Clip(p.env)
	job.Shell = p.shell()
	job.EveryHost = job.EveryHost || job.AtReboot()
	if job.AtReboot() && job.RetryDelay > 0 {
		p.warn("a job with @reboot is never repeated, so --retry-delay has no effect")
	}
	return p.addJob(job, p.defaultName(job.Expression+" "+withUser, command))
}

// addJob names a job, and adds it to the file.
func (p *parser) addJob(job Job, defaultName string) error {
	if job.Named = job.Name != ""; !job.Named {
		// One line may come again, with other variables or another zone.
		job.Name = defaultName
		if p.copies[job.Name]++; p.copies[job.Name] > 1 {
			job.Name += "-" + strconv.Itoa(p.copies[job.Name])
		}
	}
	if other, taken := p.names[job.Name]; taken {
		return fmt.Errorf("the job in line %d has the name %s too, so only one of them would run", other, output.QuoteName(job.Name))
	}
	p.names[job.Name] = p.line
	p.file.Jobs = append(p.file.Jobs, job)
	return nil
}

func isDuration(word string) bool {
	_, err := duration.Parse(word)
	return err == nil
}

func (p *parser) shell() string { return cmp.Or(p.values["SHELL"], defaultShell()) }

func defaultShell() string {
	if runtime.GOOS == "windows" {
		return "powershell" // It takes -c.
	}
	return "/bin/sh"
}

// checkCommand looks for what the shell would read otherwise than it is meant.
func (p *parser) checkCommand(command string) error {
	const background = "in the background, without its lock, and its failure counts as a success"
	masked := p.quoted.ReplaceAllString(command, "_")
	code, comment, commented := strings.Cut(strings.ReplaceAll(masked, "\t", " "), " #")
	code = strings.TrimSpace(code)
	shell := filepath.Base(p.shell())
	mayBeDash := shell == "sh" || shell == "dash"
	switch {
	case !commented && continues(command, shell):
		return errors.New("the line ends with a backslash, but a crontab does not join lines; write the command on one line")
	case p.comment.MatchString("#" + comment):
		return errors.New(`"# distlock:" needs a line of its own, above the job`)
	case strings.HasSuffix(code, "&&"), strings.HasSuffix(code, "|"):
		return errors.New("the command ends with an operator; write the whole command on one line")
	case strings.HasSuffix(code, "&"):
		p.warn("the final & runs the command %s; remove the &", background)
	case mayBeDash && strings.Contains(strings.ReplaceAll(code, "&&", ""), "&>"):
		p.warn("with &>, the sh of Debian and Ubuntu runs the command %s; write >FILE 2>&1, or >>FILE 2>&1 to append", background)
	}
	return nil
}

// readCommand applies the dialect to each %.
func (p *parser) readCommand(text string) (command, input string, err error) {
	command, input, hasInput := cutInput(text)
	switch {
	case p.Dialect == Supercronic, p.Dialect == Ofelia:
		return text, "", nil
	case p.Dialect == Cron:
	case hasInput:
		return "", "", errors.New(`cron ends the command at a %, and supercronic does not; write \% for a percent sign, or ` + chooseDialect)
	case command != text && strings.ContainsAny(text, `"'`): // Outside quotes, the shell would remove the backslash.
		p.warn(`\%% is read as %%, as in cron, but supercronic keeps the backslash; %s`, chooseDialect)
	}
	return command, input, nil
}
