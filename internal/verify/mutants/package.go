//go:build unix

package mutants

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A pkg is a package that has mutants, or tests that judge them. Its exported fields come from go list.
type pkg struct {
	ImportPath, Name, Dir string
	GoFiles               []string

	files   []file // empty if the package only contributes tests
	program string // the test program with the chosen mutants; empty: the package has no tests
}

// A file is a source file and its mutants.
type file struct {
	path    string
	src     []byte
	mutants []Mutant
}

// load reads the packages and finds their mutants, whose numbers begin with 1. It
// fails if one of [Choice.Equivalent] is not among them.
func (s *Search) load(ctx context.Context) (packages []*pkg, all []Mutant, err error) {
	root, err := filepath.Abs(s.Dir)
	if err != nil {
		return nil, nil, err
	}
	out, err := s.goCommand(ctx, append([]string{"list", "-json=ImportPath,Name,Dir,GoFiles", "./..."}, s.Judges...)...).Output()
	if err != nil {
		return nil, nil, fmt.Errorf("go list: %w", err)
	}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		p := new(pkg)
		if err := decoder.Decode(p); err != nil {
			return nil, nil, err
		}
		packages = append(packages, p)
		inside, err := filepath.Rel(root, p.Dir)
		if err != nil || !filepath.IsLocal(inside) || strings.HasSuffix(p.Name, "test") {
			continue
		}
		for _, name := range p.GoFiles {
			f := file{path: filepath.Join(p.Dir, name)}
			if f.src, err = os.ReadFile(f.path); err != nil {
				return nil, nil, err
			}
			if f.mutants, err = mutate(filepath.Join(s.Dir, inside, name), f.src, len(all)+1); err != nil {
				return nil, nil, err
			}
			all = append(all, f.mutants...)
			p.files = append(p.files, f)
		}
	}
	return packages, all, s.checkEquivalent(all)
}

// checkEquivalent returns an error for each entry of Equivalent that matches no mutant.
func (s *Search) checkEquivalent(all []Mutant) error {
	stale := maps.Clone(s.Equivalent)
	for _, m := range all {
		delete(stale, m.Key())
	}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(stale)) {
		errs = append(errs, fmt.Errorf("%q is listed as equivalent, but there is no such mutant", key))
	}
	return errors.Join(errs...)
}
