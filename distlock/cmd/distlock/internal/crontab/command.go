package crontab

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/users"
)

// cutWord returns the first word of a text, and the rest without the blanks before it.
func cutWord(text string) (word, rest string) {
	if i := strings.IndexAny(text, " \t"); i >= 0 {
		return text[:i], strings.TrimLeft(text[i:], " \t")
	}
	return text, ""
}

// unquote removes one pair of quotes around a text.
func unquote(text string) string {
	for _, quote := range []string{`"`, "'"} {
		if len(text) >= 2 && strings.HasPrefix(text, quote) && strings.HasSuffix(text, quote) {
			return text[1 : len(text)-1]
		}
	}
	return text
}

// cutInput reads % as cron(8) does: the first one begins standard input, later ones are line breaks,
// and a backslash makes one literal.
func cutInput(text string) (command, input string, found bool) {
	command, input, found = strings.Cut(strings.NewReplacer(`\\`, `\\`, `\%`, "%", "%", "\n").Replace(text), "\n")
	if input != "" && !strings.HasSuffix(input, "\n") {
		input += "\n"
	}
	return command, input, found
}

// continues reports whether a script of the shell would go on in the next line. Under PowerShell, a
// final backslash is the end of a path.
func continues(text, shell string) bool {
	backslashes := len(text) - len(strings.TrimRight(text, `\`))
	return backslashes%2 == 1 && strings.HasSuffix(shell, "sh") && !strings.HasSuffix(shell, "pwsh")
}

// patterns are the regular expressions of a parser.
type patterns struct {
	comment    *regexp.Regexp // what begins a "# distlock:" comment
	noColon    *regexp.Regexp // such a comment with flags, but without its colon
	quoted     *regexp.Regexp // a part of a command in quotes, or after a backslash
	assignment *regexp.Regexp // a name and a value
	timeField  *regexp.Regexp // a word that is a time field, and no command
	bareWord   *regexp.Regexp // a word that may be the name of a user
	program    *regexp.Regexp // the base name of the program, after any cd and assignments
}

func newPatterns() patterns {
	const value = `(?:"[^"\\$]*"|'[^']*'|[\w./:@,+=$%~-])*`
	const day = `(sun|mon|fri)(day)?|tue(sday)?|wed(nesday)?|thu(rsday)?|sat(urday)?`
	return patterns{
		comment:    regexp.MustCompile(`(?i)^#+\s*distlock\s*:`),
		noColon:    regexp.MustCompile(`(?i)^#+\s*distlock\s+(\S+\s+)?--(attempts|max-time|kill-after|retry-delay|grace|catch-up|keep-stderr|every-host|overlap|ping-url|on-failure)`),
		quoted:     regexp.MustCompile(`\\.|'[^']*'|"(\\.|[^"\\])*"`),
		assignment: regexp.MustCompile(`^([A-Za-z_][\w.-]*)\s*=\s*(.*)$`),
		timeField:  regexp.MustCompile(`(?i)^(\d|\*|\?|` + day + `)([\d*,/#L-]|` + day + `)*$`),
		bareWord:   regexp.MustCompile(`^[A-Za-z_][\w.@-]*$`),
		program:    regexp.MustCompile(`^\(?\s*(?:(?:cd|\.|source)\s+` + value + `\s*(?:&&|;)\s*|\w+=` + value + `\s+)*["']?(?:[\w./~${}-]*/)?(\w[\w.-]{0,39})(?:["'\s;|&>]|$)`),
	}
}

// defaultName returns the base name of the program and a hash of the line. It has nothing else of the
// command, which may have a password.
func (p patterns) defaultName(line, command string) string {
	program := "job"
	if m := p.program.FindStringSubmatch(command); m != nil {
		program = m[1]
	}
	sum := sha256.Sum256([]byte(line))
	return program + "-" + hex.EncodeToString(sum[:4])
}

// A Host says what the first word of a command is on a machine.
type Host interface {
	HasUser(name string) bool
	HasProgram(name, path string) bool // path is the PATH of the crontab, or ""
}

// ThisHost is the [Host] on which the program runs.
type ThisHost struct{}

// HasUser implements [Host].
func (ThisHost) HasUser(name string) bool { return users.Lookup(name) != nil }

// HasProgram implements [Host].
func (ThisHost) HasProgram(name, path string) bool {
	return slices.ContainsFunc(filepath.SplitList(cmp.Or(path, os.Getenv("PATH"), "/usr/bin:/bin")), func(dir string) bool {
		_, err := exec.LookPath(filepath.Join(dir, name))
		return err == nil
	})
}

// isBuiltin reports whether a shell needs no program for the word.
func isBuiltin(word string) bool {
	return slices.Contains(strings.Fields("case cd command echo eval exec exit export false for if kill printf read set source test time trap true type ulimit umask unset until while"), word)
}
