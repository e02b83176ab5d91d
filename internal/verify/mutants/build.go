//go:build unix

package mutants

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// build builds the packages with the chosen mutants, and then the test program of each
// package, in tmp. It returns the numbers of the mutants that do not compile, which
// the programs do not have.
func (s *Search) build(ctx context.Context, tmp string, packages []*pkg, chosen []Mutant) (uncompilable map[int]bool, err error) {
	uncompilable = make(map[int]bool)
	planted := make(map[int]bool)
	for _, m := range chosen {
		planted[m.number] = true
	}
	var overlay string
	for {
		if overlay, err = writeOverlay(tmp, mutated(packages, planted)); err != nil {
			return nil, err
		}
		out, err := s.goCommand(ctx, "build", "-overlay", overlay, "./...").CombinedOutput()
		if err == nil {
			break
		}
		blamed := mutantsInErrors(tmp, string(out))
		if ctx.Err() != nil || len(blamed) == 0 {
			return nil, errors.Join(ctx.Err(), fmt.Errorf("the packages do not build: %w\n%s", err, out))
		}
		for _, number := range blamed {
			uncompilable[number] = true
			delete(planted, number)
		}
	}
	for i, p := range packages {
		program := filepath.Join(tmp, fmt.Sprint(i)+".test")
		out, err := s.goCommand(ctx, "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "-o", program, p.ImportPath).CombinedOutput()
		if err != nil {
			return nil, errors.Join(ctx.Err(), fmt.Errorf("the tests of %s do not build: %w\n%s", p.ImportPath, err, out))
		}
		if _, err := os.Stat(program); err == nil { // Else it has no tests.
			p.program = program
		}
	}
	return uncompilable, nil
}

// mutated returns the sources of the packages, by path, with the mutants whose numbers are in planted.
func mutated(packages []*pkg, planted map[int]bool) map[string][]byte {
	sources := make(map[string][]byte)
	for _, p := range packages {
		if len(p.files) == 0 {
			continue
		}
		sources[filepath.Join(p.Dir, "mutant_switches.go")] = fmt.Appendf(nil, switchSource, p.Name)
		for _, f := range p.files {
			var with []Mutant
			for _, m := range f.mutants {
				if planted[m.number] {
					with = append(with, m)
				}
			}
			sources[f.path] = switched(f.src, with)
		}
	}
	return sources
}

func (s *Search) goCommand(ctx context.Context, args ...string) *exec.Cmd {
	return goCommand(ctx, s.Dir, args...)
}

func goCommand(ctx context.Context, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	return cmd
}
