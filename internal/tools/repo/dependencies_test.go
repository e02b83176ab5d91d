package repo_test

import (
	"errors"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// dependenciesFile is in the folder of each library that needs more than core and the standard library.
const dependenciesFile = "testdata/dependencies.txt"

// dependencies are the lines of such a file. A "#" begins a comment.
type dependencies struct {
	imports []string // "import PATH": the library may import that package, and those below it
	floors  []string // "require MODULE VERSION": its go.mod has that version
}

func readDependencies(t *testing.T, module string) (d dependencies) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, module, dependenciesFile))
	if errors.Is(err, fs.ErrNotExist) {
		return d
	}
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		switch words := strings.Fields(line); {
		case len(words) == 0:
		case len(words) == 2 && words[0] == "import":
			d.imports = append(d.imports, words[1])
		case len(words) == 3 && words[0] == "require":
			d.floors = append(d.floors, words[1]+" "+words[2])
		default:
			t.Fatalf("%s/%s: %q is neither import PATH nor require MODULE VERSION", module, dependenciesFile, line)
		}
	}
	return d
}

func libraries(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(published(t), func(m string) bool { return m == "distlock/cmd/distlock" })
}

// moduleOf returns the innermost of the modules that has a file or folder, or ".".
func moduleOf(name string, modules []string) string {
	for name != "." && !slices.Contains(modules, name) {
		name = path.Dir(name)
	}
	return name
}

// A library imports the standard library, core, itself and what it lists: one driver, and no other backend.
// That holds for its tests too, and for every system and build tag.
func TestLibrariesImportOnlyWhatTheyList(t *testing.T) {
	modules := workspace(t)
	allowed := make(map[string][]string)
	for _, module := range libraries(t) {
		allowed[module] = append(readDependencies(t, module).imports, modulePath+"core", modulePath+module)
	}
	for _, file := range files(t) {
		module := moduleOf(file, modules)
		if allowed[module] == nil || path.Ext(file) != ".go" || strings.Contains(file, "/testdata/") {
			continue
		}
		source, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, file), nil, parser.ImportsOnly)
		if errors.Is(err, fs.ErrNotExist) {
			continue // The deletion is not committed yet.
		}
		require.NoError(t, err)
		for _, spec := range source.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			host, _, _ := strings.Cut(imported, "/")
			listed := slices.ContainsFunc(allowed[module], func(prefix string) bool { return strings.HasPrefix(imported+"/", prefix+"/") })
			if strings.Contains(host, ".") && !listed {
				t.Errorf("%s imports %s, which %s/%s does not list", file, imported, module, dependenciesFile)
			}
		}
	}
}

// go get forces the requirements of a library on an application, also the indirect ones. A go get -u,
// a go work sync, or a go mod tidy with outdated pins would raise them unnoticed. A library need not
// repeat the floors of the siblings that it requires.
func TestLibrariesKeepTheirFloors(t *testing.T) {
	const advice = "CONTRIBUTING.md says when a floor may move"
	for _, module := range libraries(t) {
		own := readDependencies(t, module).floors
		known := slices.Clone(own)
		var required []string
		for _, r := range readMod(t, module).Require {
			if sibling, ok := strings.CutPrefix(r.Path, modulePath); ok {
				known = append(known, readDependencies(t, sibling).floors...)
			} else {
				required = append(required, r.Path+" "+r.Version)
			}
		}
		for _, floor := range required {
			if !slices.Contains(known, floor) {
				t.Errorf("%s/%s lacks the line %q; %s", module, dependenciesFile, "require "+floor, advice)
			}
		}
		for _, floor := range own {
			if !slices.Contains(required, floor) {
				t.Errorf("%s/go.mod does not require %s, as %s says; %s", module, floor, dependenciesFile, advice)
			}
		}
	}
}
