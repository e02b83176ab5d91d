package mutants

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

// A pkg is a package that is searched.
type pkg struct {
	name     string // as the go command names it in the module's directory
	goName   string // its name in Go
	dir      string
	files    []file        // empty if the package only contributes tests
	skip     string        // tests that are not run, as for go test -skip
	tests    string        // the test program with all mutants; empty: it has no tests
	duration time.Duration // how long the tests take without a mutant
	surveyed []surveyedTest
}

// A file is a source file and its mutants.
type file struct {
	path    string
	src     []byte
	mutants []Mutant
}

// load reads the packages and finds their mutants, whose numbers begin with 1. It
// fails if one of [Search.Equivalent] is not among them.
func (s *Search) load(ctx context.Context) ([]*pkg, []Mutant, error) {
	out, err := s.goCommand(ctx, append([]string{"list", "-json=Dir,Name,GoFiles"}, s.Packages...)...).Output()
	if err != nil {
		return nil, nil, fmt.Errorf("go list: %w", err)
	}
	root, err := filepath.Abs(s.Dir)
	if err != nil {
		return nil, nil, err
	}
	var packages []*pkg
	var all []Mutant
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var listed struct {
			Dir, Name string
			GoFiles   []string
		}
		if err := decoder.Decode(&listed); err != nil {
			return nil, nil, err
		}
		inside, err := filepath.Rel(root, listed.Dir)
		if err != nil {
			return nil, nil, err
		}
		p := &pkg{name: "./" + filepath.ToSlash(inside), goName: listed.Name, dir: listed.Dir}
		for _, name := range listed.GoFiles {
			f := file{path: filepath.Join(listed.Dir, name)}
			if f.src, err = os.ReadFile(f.path); err != nil {
				return nil, nil, err
			}
			if f.mutants, err = mutate(filepath.Join(s.Dir, inside, name), f.src, len(all)+1); err != nil {
				return nil, nil, err
			}
			for i := range f.mutants {
				f.mutants[i].Package = p.name
			}
			all = append(all, f.mutants...)
			p.files = append(p.files, f)
		}
		packages = append(packages, p)
	}
	if err := s.checkEquivalent(packages, all); err != nil {
		return nil, nil, err
	}
	for _, name := range s.Judges {
		packages = append(packages, &pkg{name: name, dir: filepath.Join(root, name), skip: s.Skip})
	}
	return packages, all, nil
}

// checkEquivalent returns an error if an entry of Equivalent matches no mutant, unless its
// file belongs to another package.
func (s *Search) checkEquivalent(packages []*pkg, all []Mutant) error {
	keys, folders := make(map[string]bool), make(map[string]bool)
	for _, m := range all {
		keys[m.Key()] = true
	}
	for _, p := range packages {
		folders[path.Join(filepath.ToSlash(s.Dir), p.name)] = true
	}
	for key := range s.Equivalent {
		file, _, _ := strings.Cut(key, ": ")
		_, err := os.Stat(file)
		if (folders[path.Dir(file)] || err != nil) && !keys[key] {
			return fmt.Errorf("%q is listed as equivalent, but there is no such mutant", key)
		}
	}
	return nil
}
