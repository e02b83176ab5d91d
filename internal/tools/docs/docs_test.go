// Package docs checks that the documentation is correct: its Go programs compile, its
// links resolve, and the tests and errors that it names exist. The README's commands and calls
// are run by the tests with Readme in their names, in internal/integration.
package docs

import (
	"bufio"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

const root = "../../.."

// pages returns the Markdown files of the repository, with their texts.
func pages(t *testing.T) map[string]string {
	t.Helper()
	found := map[string]string{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := d.Name()
		if d.IsDir() && path != root && strings.HasPrefix(name, ".") && name != ".github" && name != ".." {
			return filepath.SkipDir
		}
		if filepath.Ext(name) == ".md" {
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			found[path] = string(text)
		}
		return nil
	})
	if err != nil || len(found) == 0 {
		t.Fatalf("%d pages, %v", len(found), err)
	}
	return found
}

// read returns a file of the repository.
func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

var codeSpan = regexp.MustCompile("`([^`]+)`")

var goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")

// A Go snippet is an excerpt, or a whole file that a reader can copy. A file with tests must pass
// them, and one that ends with an "Output:" comment must print that. A service must start, and end at SIGTERM.
// Any other file must compile.
func TestGoSnippetsWork(t *testing.T) {
	testenv.IsolateFromClouds()
	env := append(os.Environ(), "DISTLOCK_URL=mem:", "REDIS_URL="+testenv.NewRedis(t, testenv.RedisConfig{}).URL())
	n := 0
	for page, text := range pages(t) {
		for _, m := range goBlock.FindAllStringSubmatch(text, -1) {
			if isExcerpt(m[1]) {
				continue
			}
			n++
			t.Run(filepath.Base(page), func(t *testing.T) { checkSnippet(t, m[1], env) })
		}
	}
	require.NotZero(t, n)
}

func isExcerpt(snippet string) bool { return !strings.HasPrefix(snippet, "package ") }

// An excerpt has the first lines of a function in examples/guide, which the compiler and the linters check.
func TestExcerptsEqualTheirExamples(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(root, "examples/guide/*.go"))
	require.NoError(t, err)
	var unindented strings.Builder
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		unindented.WriteString(strings.ReplaceAll(string(source), "\n\t", "\n"))
	}
	n := 0
	for page, text := range pages(t) {
		for _, m := range goBlock.FindAllStringSubmatch(text, -1) {
			if !isExcerpt(m[1]) {
				continue
			}
			n++
			if !strings.Contains(unindented.String(), " {\n"+m[1]) {
				t.Errorf("%s: no function of examples/guide begins with:\n%s", page, m[1])
			}
		}
	}
	require.NotZero(t, n)
}

func checkSnippet(t *testing.T, code string, env []string) {
	dir := t.TempDir()
	goTool := func(file string, args ...string) string {
		path := filepath.Join(dir, file)
		require.NoError(t, os.WriteFile(path, []byte(code), 0o600))
		cmd := exec.CommandContext(t.Context(), "go", append(args, path)...)
		cmd.Env = env
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s\n%s", out, code)
		return string(out)
	}
	switch _, output, hasOutput := strings.Cut(code, "\n// Output:\n"); {
	case strings.Contains(code, "\nfunc Test"):
		goTool("snippet_test.go", "test")
	case hasOutput:
		require.Equal(t, strings.ReplaceAll("\n"+output, "\n// ", "\n")[1:], goTool("main.go", "run"))
	case strings.Contains(code, "syscall.SIGTERM") && strings.Contains(code, "distlock.Open("):
		service := exec.CommandContext(t.Context(), filepath.Join(dir, "service"))
		goTool("main.go", "build", "-ldflags=-w", "-o", service.Path)
		service.Env = env
		log, err := service.StderrPipe()
		require.NoError(t, err)
		require.NoError(t, service.Start())
		line, err := bufio.NewReader(log).ReadString('\n')
		require.NoError(t, err)
		require.NoError(t, service.Process.Signal(syscall.SIGTERM))
		require.NoError(t, service.Wait(), line)
	default:
		goTool("main.go", "vet")
	}
}

// Each published module has a README, whose link into the manual leads to a page.
func TestModulesHaveAReadme(t *testing.T) {
	modules := regexp.MustCompile(`(?m)^\t\./(\S+)$`).FindAllStringSubmatch(read(t, "go.work"), -1)
	require.NotEmpty(t, modules)
	for _, module := range modules {
		for _, page := range regexp.MustCompile(`blob/main/([^)]+)`).FindAllStringSubmatch(read(t, module[1]+"/README.md"), -1) {
			require.FileExists(t, filepath.Join(root, page[1]))
		}
	}
}

var (
	link        = regexp.MustCompile(`\]\(([^)#:]*)(?:#([^)]+))?\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
)

// anchors returns the fragments that GitHub gives the headings of a page.
func anchors(page string) (all []string) {
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		all = append(all, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return all
}

func TestLinksLeadSomewhere(t *testing.T) {
	all := pages(t)
	for page, text := range all {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := page
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(page), m[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: a link leads nowhere: %v", page, err)
			} else if linked, ok := all[target]; ok && m[2] != "" && !slices.Contains(anchors(linked), m[2]) {
				t.Errorf("%s: %s has no heading #%s", page, target, m[2])
			}
		}
	}
}

var caseName = regexp.MustCompile("`([a-z]+(?:-[a-z]+){2,})`")

// A case of the conformance suite that is named exists too.
func TestTheCasesThatAreNamedExist(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(root, "core/locktest/*.go"))
	if err != nil {
		t.Fatal(err)
	}
	var suite strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		suite.Write(text)
	}
	for page, text := range pages(t) {
		for _, m := range caseName.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(suite.String(), `"`+m[1]+`"`) {
				t.Errorf("%s names the case %s, which does not exist", page, m[1])
			}
		}
	}
}

var testName = regexp.MustCompile("`((?:Test|Benchmark|Fuzz)[A-Z][A-Za-z0-9]*)`")

// Every test that a page cites exists.
func TestTheTestsThatAreNamedExist(t *testing.T) {
	known := map[string]bool{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Fuzz)\w+)\(`).FindAllSubmatch(text, -1) {
			known[string(m[1])] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for page, text := range pages(t) {
		for _, m := range testName.FindAllStringSubmatch(text, -1) {
			if !known[m[1]] {
				t.Errorf("%s names %s, which does not exist", page, m[1])
			}
		}
	}
}

// Every type of event is in the one place that lists them.
func TestEventsAreListed(t *testing.T) {
	source, err := os.ReadFile(filepath.Join(root, "core/observe.go"))
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs/monitoring.md"))
	if err != nil {
		t.Fatal(err)
	}
	types := regexp.MustCompile(`(Event\w+) +EventType = "(\w+)"`).FindAllSubmatch(source, -1)
	if len(types) == 0 {
		t.Fatal("core has no events")
	}
	for _, m := range types {
		if row := "| `" + string(m[2]) + "` | `" + string(m[1]) + "` |"; !strings.Contains(string(page), row) {
			t.Errorf("docs/monitoring.md lacks %s", row)
		}
	}
	if rows := strings.Count(string(page), "` | `Event"); rows != len(types) {
		t.Errorf("docs/monitoring.md lists %d events of %d", rows, len(types))
	}
}

// Every example is named where a newcomer looks for it.
func TestExamplesAreNamed(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "examples/README.md"))
	if err != nil {
		t.Fatal(err)
	}
	programs, err := filepath.Glob(filepath.Join(root, "examples/*/main.go"))
	if err != nil || len(programs) == 0 {
		t.Fatal("there are no examples", err)
	}
	for _, program := range programs {
		if name := filepath.Base(filepath.Dir(program)); !strings.Contains(string(page), "]("+name+")") {
			t.Errorf("examples/README.md does not name %s", name)
		}
	}
}
