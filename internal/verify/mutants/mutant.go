//go:build unix

// Package mutants plants defects into source files to see whether the tests
// notice. A mutant that no test notices is a missing test, or a line that does
// nothing.
//
// A [Search] compiles its mutants at once, each behind a switch. It runs each test once without a mutant, to
// learn which mutants the test reaches. Then it tries each mutant of its [Choice] on those tests only.
package mutants

import (
	"fmt"
	"path/filepath"
)

// A Mutant is one defect in a source file.
type Mutant struct {
	File string
	Line int
	What string // a readable description of the defect, with its function

	function      string // the source of its function, without comments and layout
	number        int    // of its switch
	from, to      int    // the part of the file that it concerns
	before, after string // the text inserted around that part to make it switchable
	comparison    int    // the offset of the operator, if the mutant turns a comparison into a call; otherwise 0
}

// Key returns the file, the function and the defect. It does not change when lines
// above are added, so that a list of exceptions stays valid.
func (m Mutant) Key() string { return filepath.ToSlash(m.File) + ": " + m.What }

// String returns the position, the function and the defect.
func (m Mutant) String() string { return fmt.Sprintf("%s:%d: %s", m.File, m.Line, m.What) }
