// Package output has what the tool prints: messages, tables, and lines that are updated on a terminal.
package output

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"
	"unicode"

	"golang.org/x/term"

	"github.com/distlock/distlock-go/distlock"
)

// A Style colours text on a terminal. Anywhere else, and if
// NO_COLOR (https://no-color.org) is set, text stays as it is.
type Style struct{ on bool }

// StyleOf returns the style for what is written to f.
func StyleOf(f *os.File) Style {
	return Style{on: isTerminal(f) && os.Getenv("NO_COLOR") == ""}
}

// isTerminal reports whether f is a terminal that understands escape sequences.
func isTerminal(f *os.File) bool {
	return term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb" && enableEscapes(f)
}

// rows returns the height of the terminal of standard output, or 0 if that is not known.
func rows() int {
	_, height, _ := term.GetSize(int(os.Stdout.Fd()))
	return max(0, height)
}

// A Colour is a parameter of the escape sequence that sets how text looks.
type Colour string

// The colours.
const (
	Good    Colour = "32"
	Warning Colour = "33"
	Bad     Colour = "31"
	bold    Colour = "1"
)

// Heading highlights the first line of a table.
func (s Style) Heading(table string) string {
	first, rest, found := strings.Cut(table, "\n")
	if !found {
		return table
	}
	return s.Paint(bold, first) + "\n" + rest
}

// Paint returns text in a colour.
func (s Style) Paint(c Colour, text string) string {
	if !s.on {
		return text
	}
	return "\x1b[" + string(c) + "m" + text + "\x1b[0m"
}

// age returns how long ago since was, in whole seconds. It is never negative,
// although the clocks of two machines may differ.
func age(since, now time.Time) string {
	return max(0, now.Sub(since)).Truncate(time.Second).String()
}

// Plural returns a number with the form of a noun that fits it.
func Plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return strconv.Itoa(n) + " " + many
}

// QuoteName returns a name for a message: as it is if it is plain, and otherwise
// quoted and, if it is very long, cut, so that no name can forge a message or
// flood a terminal.
func QuoteName(name string) string {
	const maxLen = 80
	quoted := strconv.Quote(name)
	switch {
	case len(name) > maxLen:
		return strconv.Quote(name[:maxLen]) + "..."
	case quoted[1:len(quoted)-1] == name && !strings.ContainsAny(name, " ,"):
		return name
	}
	return quoted
}

// ShellWord returns text as one word of a command that the user may paste into a shell. If the text is too long
// for a message or cannot be printed, ShellWord returns placeholder.
func ShellWord(text, placeholder string) string {
	const maxLen = 200
	isSpecial := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_./:", r)
	}
	isHidden := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	switch {
	case text == "" || len(text) > maxLen || strings.ContainsFunc(text, isHidden):
		return placeholder
	case !strings.ContainsFunc(text, isSpecial):
		return text
	case runtime.GOOS == "windows": // Its shells do not agree on quotes.
		return placeholder
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// Printable replaces the control characters in a text from another program, which could otherwise
// control the terminal.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, s)
}

// PrintJSON prints v as indented JSON.
func PrintJSON(v any) error {
	out := json.NewEncoder(os.Stdout)
	out.SetIndent("", "  ")
	return out.Encode(v)
}

// PrintableLines returns a text that may have several lines, such as SQL to run, without
// control characters and with indent before the later lines.
func PrintableLines(text, indent string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = Printable(line)
	}
	return strings.Join(lines, "\n"+indent)
}

// Message returns the text to print for an error: one line, unless its fix has several. An error of
// the library has the name of the program already; to put words before one, use Messagef.
func Message(err error) string {
	if _, named := errors.AsType[*distlock.Error](err); named {
		return errorText(err)
	}
	return Messagef("%w", err)
}

// Messagef returns a message of the program, formatted as by [fmt.Errorf].
func Messagef(format string, args ...any) string {
	return "distlock: " + errorText(fmt.Errorf(format, args...))
}

func errorText(err error) string {
	if strings.Contains(distlock.Explain(err).Fix, "\n") {
		return PrintableLines(err.Error(), "")
	}
	return Printable(strings.NewReplacer("\n\t", "; ", "\n", "; ").Replace(err.Error()))
}

// Warn prints an error that does not change the outcome.
func Warn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, Message(err))
	}
}

// Warnf prints a message on standard error, formatted as by [fmt.Errorf].
func Warnf(format string, args ...any) { fmt.Fprintln(os.Stderr, Messagef(format, args...)) }

// WithoutOp returns the cause of an error of the library, without its operation and the lock's name or the URL.
func WithoutOp(err error) error {
	if e, ok := err.(*distlock.Error); ok { //nolint:errorlint // What wraps it has more to say.
		return e.Err
	}
	return err
}

// WithBackend names the backend at the end of the first line of a message. If that line introduces
// the others, such as a manifest to apply, the backend gets a line before it.
func WithBackend(message, backend string) string {
	first, _, _ := strings.Cut(message, "\n")
	if strings.HasSuffix(first, ":") {
		return "distlock: using the backend " + backend + "\n" + message
	}
	return first + " (backend " + backend + ")" + message[len(first):]
}
