//go:build unix

package mutants

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// An Edit is a hand-written defect: it replaces a line of a source file, in any language
// that is embedded or compiled.
type Edit struct {
	File     string // relative to the directory of the workspace
	Old, New string // Old must be in the file once
}

// Build builds a package, in dir, into a program that has the defects. The
// sources on disk are not touched.
func Build(ctx context.Context, dir, out, pkg string, defects ...Edit) error {
	return buildEdited(ctx, dir, out, pkg, defects, "build")
}

// BuildTest is [Build] for the tests of a package.
func BuildTest(ctx context.Context, dir, out, pkg string, defects ...Edit) error {
	return buildEdited(ctx, dir, out, pkg, defects, "test", "-c", "-vet=off")
}

func buildEdited(ctx context.Context, dir, out, pkg string, defects []Edit, command ...string) error {
	tmp, err := os.MkdirTemp("", "mutant")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	sources, err := edited(dir, defects)
	if err != nil {
		return err
	}
	overlay, err := writeOverlay(tmp, sources)
	if err != nil {
		return err
	}
	text, err := goCommand(ctx, dir, append(command, "-ldflags=-w", "-overlay", overlay, "-o", out, pkg)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("go build: %w\n%s", err, text)
	}
	return nil
}

// edited returns the sources that the defects are in, by their paths.
func edited(dir string, defects []Edit) (map[string][]byte, error) {
	sources := make(map[string][]byte)
	for _, e := range defects {
		path, err := filepath.Abs(filepath.Join(dir, e.File))
		if err != nil {
			return nil, err
		}
		if sources[path] == nil {
			if sources[path], err = os.ReadFile(path); err != nil {
				return nil, err
			}
		}
		if n := bytes.Count(sources[path], []byte(e.Old)); n != 1 {
			return nil, fmt.Errorf("%s has %q %d times; plant the defect elsewhere", e.File, e.Old, n)
		}
		sources[path] = bytes.Replace(sources[path], []byte(e.Old), []byte(e.New), 1)
	}
	return sources, nil
}
