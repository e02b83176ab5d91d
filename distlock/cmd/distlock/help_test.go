package main

import (
	"strings"
	"testing"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/internal/catalog"
)

func TestToolKnowsTheCatalog(t *testing.T) {
	for _, b := range catalog.Backends() {
		for help, want := range map[string]string{newRoot().Long: b.Example, newDoctor(nil).Long: b.Title + " " + b.Checks, newGC(nil).Long: b.Title} {
			if !strings.Contains(strings.Join(strings.Fields(help), " "), want) {
				t.Errorf("%q is not in this help:\n%s", want, help)
			}
		}
		for _, scheme := range b.Schemes {
			if got := backend.Kind(scheme + "://host"); got != b.Name {
				t.Errorf("the backend of %s: is %s, want %s", scheme, got, b.Name)
			}
		}
	}
}

func TestHelpRowWraps(t *testing.T) {
	word := strings.Repeat("x", 40)
	indented := strings.Repeat(" ", 14) + word + "\n"
	if got := helpRow("A rather long title", word+" "+word); got != "  A rather long title\n"+indented+indented {
		t.Errorf("got\n%s", got)
	}
}
