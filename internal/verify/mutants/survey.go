//go:build unix

package mutants

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// A test is a test function, and what it does without a mutant.
type test struct {
	Name     string
	Duration time.Duration
	Reaches  []int // the sorted numbers of the mutants that could change its course

	pkg *pkg
}

func (t *test) String() string { return t.pkg.ImportPath + "." + t.Name }

// A survey has the tests of one test program. It is valid for as long as that program stays the same.
type survey struct {
	Program string // a hash
	Tests   []*test
}

// errBaselineFails means that a test fails on the unchanged sources.
var errBaselineFails = errors.New("a test fails without any mutant")

// survey returns the tests of all packages, the quickest first. A test that fails judges nothing, and is reported to problem.
func (s *Search) survey(ctx context.Context, tmp string, packages []*pkg, problem func(error)) (all []*test, err error) {
	surveys := make(map[string]survey) // by import path
	s.readCache("surveys", &surveys)
	for _, p := range packages {
		if p.program == "" {
			continue
		}
		if surveys[p.ImportPath], err = p.list(ctx, surveys[p.ImportPath]); err != nil {
			return nil, err
		}
		for _, t := range surveys[p.ImportPath].Tests {
			t.pkg = p
			all = append(all, t)
		}
	}
	var running errgroup.Group
	running.SetLimit(max(s.Jobs, 1))
	for i, t := range all {
		if t.Duration > 0 || s.skips(t) {
			continue
		}
		running.Go(func() error {
			err := t.survey(ctx, filepath.Join(tmp, fmt.Sprint("reached-", i)))
			if errors.Is(err, errBaselineFails) {
				problem(err)
				return nil
			}
			return err
		})
	}
	err = errors.Join(running.Wait(), s.writeCache("surveys", surveys))
	slices.SortStableFunc(all, func(a, b *test) int { return cmp.Compare(a.Duration, b.Duration) })
	return slices.DeleteFunc(all, s.skips), err
}

func (s *Search) skips(t *test) bool { return s.Skip != nil && s.Skip.MatchString(t.String()) }

// list returns the cached survey if it is still valid, and otherwise one whose tests have only names.
func (p *pkg) list(ctx context.Context, cached survey) (survey, error) {
	program, err := os.ReadFile(p.program)
	fresh := survey{Program: fmt.Sprintf("%x", sha256.Sum256(program))}
	if err != nil || fresh.Program == cached.Program {
		return cached, err
	}
	cmd := exec.CommandContext(ctx, p.program, "-test.list=^(Test|Example|Fuzz)")
	cmd.Dir = p.Dir
	names, err := cmd.Output()
	for name := range strings.FieldsSeq(string(names)) {
		fresh.Tests = append(fresh.Tests, &test{Name: name})
	}
	return fresh, err
}

// survey runs the test alone, and sets its duration and the mutants that it reaches. log is the path for a new file.
func (t *test) survey(ctx context.Context, log string) error {
	if err := os.WriteFile(log, nil, 0o600); err != nil {
		return err
	}
	took, err := t.baseline(ctx, reachedEnv+"="+log)
	if err != nil {
		return err
	}
	reached, err := os.ReadFile(log)
	if err != nil {
		return err
	}
	for field := range strings.FieldsSeq(string(reached)) {
		number, err := strconv.Atoi(field)
		if err != nil {
			return err
		}
		t.Reaches = append(t.Reaches, number)
	}
	slices.Sort(t.Reaches)
	t.Reaches = slices.Compact(t.Reaches)
	t.Duration = took
	return nil
}

// readCache leaves value as it is if the file is missing or damaged, which only costs time.
func (s *Search) readCache(name string, value any) {
	text, _ := os.ReadFile(filepath.Join(s.Cache, name+".json"))
	_ = json.Unmarshal(text, value)
}

func (s *Search) writeCache(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(s.Cache, name+".json"), text, 0o600)
}
