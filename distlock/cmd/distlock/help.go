package main

import (
	"strings"

	"github.com/distlock/distlock-go/distlock/internal/catalog"
)

// helpWidth is the length of the longest line in a help text.
const helpWidth = 82

// catalogHelp returns a part of a help text, with the lines for each backend of the catalog.
func catalogHelp(lines func(catalog.Backend) string) string {
	var text strings.Builder
	for _, b := range catalog.Backends() {
		text.WriteString(lines(b))
	}
	return text.String()
}

// helpRow returns a row of a table with two columns, and wraps its text. A long title gets a line of its own.
func helpRow(title, text string) string {
	const margin = "             " // Each word brings one more space.
	var lines []string
	line := "  " + title
	if len(line) >= len(margin) {
		lines = append(lines, line)
		line = ""
	}
	line += margin[len(line):]
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > helpWidth {
			lines = append(lines, line)
			line = margin
		}
		line += " " + word
	}
	return strings.Join(append(lines, line), "\n") + "\n"
}

func exampleHelp(b catalog.Backend) string { return "  " + b.Example + "\n" }

func doctorHelp(b catalog.Backend) string { return helpRow(b.Title, b.Checks) }

func gcHelp(b catalog.Backend) string {
	if b.Item == "" {
		return helpRow(b.Title, "nothing is stored for an unused lock")
	}
	return helpRow(b.Title, "one "+b.Item+" for each name, as in a table")
}
