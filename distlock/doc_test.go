package distlock

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core/option"
)

func packageDoc(t *testing.T) string {
	t.Helper()
	source, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	return string(source)
}

// schemeDoc returns the comments of the functions that document the URLs of a backend.
func schemeDoc(t *testing.T, pkg string, functions ...string) (text string) {
	t.Helper()
	for _, f := range functions {
		out, err := exec.CommandContext(t.Context(), "go", "doc", "github.com/distlock/distlock-go/"+pkg, f).Output()
		if err != nil {
			t.Fatalf("go doc %s %s: %v", pkg, f, err)
		}
		text += string(out)
	}
	return text
}

// withCommonParams appends the names of the common parameters to a comment that links to them.
func withCommonParams(doc string) string {
	if !strings.Contains(doc, "option.All") {
		return doc
	}
	for _, param := range option.All().Params() {
		doc += " " + param.Name
	}
	return doc
}

// accepted returns the parameters that Open lists when it refuses an unknown one.
func accepted(t *testing.T, url string) string {
	t.Helper()
	_, err := Open(t.Context(), with(url, "unknown=1"))
	if err == nil {
		t.Fatalf("%s takes an unknown parameter", url)
	}
	_, names, _ := strings.Cut(err.Error(), "URLs take ")
	return names
}

// The comments to which the package documentation points list the parameters that there are, or link to the common ones.
func TestDocumentationListsEveryParameter(t *testing.T) {
	for url, doc := range map[string]string{
		"file:///a":               schemeDoc(t, "file", "Scheme"),
		"mem:":                    schemeDoc(t, "core/memory", "Scheme"),
		"sqlite:///a":             schemeDoc(t, "sqldb", "MySQLScheme"),
		"redis://a/?mode=redlock": schemeDoc(t, "redis", "Scheme"),
		"redis://a/":              schemeDoc(t, "redis", "Open"),
	} {
		for name := range strings.SplitSeq(accepted(t, url), ", ") {
			if !regexp.MustCompile(`\b` + name + `\b`).MatchString(withCommonParams(doc)) {
				t.Errorf("the documentation of %s does not list %s", url, name)
			}
		}
	}
	// An unknown parameter of PostgreSQL would go to the server, so each one that is listed is tried.
	_, list, _ := strings.Cut(schemeDoc(t, "postgres", "Scheme"), "Options:")
	list, _, _ = strings.Cut(regexp.MustCompile(`\([^)]*\)|\band\b`).ReplaceAllString(list, ""), ".")
	names := regexp.MustCompile(`\w+`).FindAllString(list, -1)
	if len(names) < 15 {
		t.Errorf("the documentation of postgres: lists only %q", names)
	}
	for _, name := range names {
		if _, err := Open(t.Context(), "postgres:nowhere?"+name+"="); err == nil || !strings.Contains(err.Error(), "parameter "+name) {
			t.Errorf("postgres: URLs do not take %s: %v", name, err)
		}
	}
}

func TestDocumentationListsEveryScheme(t *testing.T) {
	for _, s := range builtinSchemes() {
		for _, name := range s.Names {
			if !strings.Contains(packageDoc(t), strings.TrimSuffix(name, "+*")+":") {
				t.Errorf("the documentation does not list %s:", name)
			}
		}
	}
}
