//go:build unix

package mutants

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os/exec"
	"regexp"
	"strings"
)

// A Choice says which mutants are tried. Whether a mutant is chosen depends only on its own function, and
// neither on other code nor on the speed of the machine.
type Choice struct {
	// Critical matches the keys of the mutants that must not survive. Other survivors are only reported.
	// If it is nil, all mutants are critical.
	Critical *regexp.Regexp

	// Equivalent maps the keys of mutants that no test could detect to the reasons. These mutants are always
	// chosen. An entry fails the search if a test kills its mutant, or if the source has no such mutant.
	Equivalent map[string]string

	// Since, unless it is empty, is a commit. All critical mutants of the functions that it lacks are chosen.
	// A function that was only moved, or has only new comments, is not among them.
	Since string

	// Of the other mutants, about one in OneIn is chosen, by a hash of Seed and the mutant. 0 chooses none.
	OneIn, Seed uint64
}

// choose returns the chosen mutants, in the order of the sources. dir is the folder with all their files.
func (c Choice) choose(ctx context.Context, dir string, all []Mutant) (changed, sample []Mutant, err error) {
	var old map[string]bool
	if c.Since != "" {
		if old, err = functionsAt(ctx, dir, c.Since); err != nil {
			return nil, nil, err
		}
	}
	for _, m := range all {
		switch {
		case c.Since != "" && !old[m.function] && c.isCritical(m):
			changed = append(changed, m)
		case c.samples(m) || c.isListed(m):
			sample = append(sample, m)
		}
	}
	return changed, sample, nil
}

func (c Choice) isCritical(m Mutant) bool {
	return c.Critical == nil || c.Critical.MatchString(m.Key())
}

func (c Choice) isListed(m Mutant) bool { return c.Equivalent[m.Key()] != "" }

func (c Choice) samples(m Mutant) bool {
	sum := sha256.Sum256(fmt.Append(nil, c.Seed, " ", m.What))
	return c.OneIn > 0 && binary.BigEndian.Uint64(sum[:])%c.OneIn == 0
}

// functionsAt returns each value of Mutant.function that the code in dir had at a commit.
func functionsAt(ctx context.Context, dir, commit string) (map[string]bool, error) {
	out, err := exec.CommandContext(ctx, "git", "-C", dir, "archive", "--format=zip", commit).Output()
	if err != nil {
		return nil, fmt.Errorf("git archive %s: %w; the clone needs that commit", commit, err)
	}
	archive, err := zip.NewReader(bytes.NewReader(out), int64(len(out)))
	if err != nil {
		return nil, err
	}
	functions := make(map[string]bool)
	for _, f := range archive.File {
		if !strings.HasSuffix(f.Name, ".go") || strings.HasSuffix(f.Name, "_test.go") {
			continue
		}
		src, err := fs.ReadFile(archive, f.Name)
		if err != nil {
			return nil, err
		}
		mutants, err := mutate(f.Name, src, 1)
		if err != nil {
			return nil, err
		}
		for _, m := range mutants {
			functions[m.function] = true
		}
	}
	return functions, nil
}
