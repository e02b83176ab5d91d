package release

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// notCode matches the manual, its pictures and measurements, checksums, and the settings for GitHub.
	notCode = regexp.MustCompile(`\.(md|svg|png|sum)$|^internal/bench/.*\.json$|^\.github/`)

	// buildFile matches the files that choose the dependencies and flags of the binaries, which are built in the workspace.
	buildFile = regexp.MustCompile(`^(go\.work|\.goreleaser\.yaml|(examples|internal)/go\.mod)$`)

	testFile  = regexp.MustCompile(`_test\.go$|/testdata/`)
	pinLine   = regexp.MustCompile(`(?m)^.*` + regexp.QuoteMeta(address) + `/\S+ v.*$`)
	codeBlock = regexp.MustCompile("(?s)```.*?```")

	turnsTable = regexp.MustCompile(`(?s)\| backend \| turns \|.*?\n\n`)
)

// codeOf returns the part of a file that can change the result of a long test. name is relative to the repository.
func codeOf(name, text string) string {
	switch {
	case name == "docs/restore.md", name == "docs/cli.md": // Long tests run their commands.
		return strings.Join(codeBlock.FindAllString(text, -1), "")
	case name == evidencePage: // A long test judges the bounds in this table.
		return turnsTable.FindString(text)
	case notCode.MatchString(name):
		return ""
	case name == "go.work", path.Base(name) == "go.mod":
		return strings.Join(strings.Fields(pinLine.ReplaceAllString(text, "")), " ")
	case path.Ext(name) == ".go" && !testFile.MatchString(name): // In a test, a comment can be an example's output.
		return withoutComments(text)
	}
	return strings.TrimSpace(text)
}

// withoutComments returns the tokens of Go source, and its directives for the compiler.
func withoutComments(source string) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), []byte(source), nil, scanner.ScanComments)
	var code strings.Builder
	for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
		if kind != token.COMMENT || strings.HasPrefix(text, "//go:") {
			fmt.Fprintln(&code, kind, text)
		}
	}
	return code.String()
}

// readCode is codeOf for a file of the work tree. A deleted file has none.
func readCode(root, name string) (string, error) {
	text, err := os.ReadFile(filepath.Join(root, name))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return codeOf(name, string(text)), err
}

// withUntracked returns the files that a git command lists with -z, and those that were not added yet, sorted.
func withUntracked(root string, args ...string) ([]string, error) {
	listed, err := git(root, args...)
	if err != nil {
		return nil, err
	}
	untracked, err := git(root, "ls-files", "-z", "--others", "--exclude-standard")
	return slices.Sorted(strings.FieldsFuncSeq(listed+untracked, func(r rune) bool { return r == 0 })), err
}

// State returns a hash of the code and the tests in the work tree at root, committed or not. Pins, the
// manual and comments outside tests do not change it.
func State(root string) (string, error) {
	names, err := withUntracked(root, "ls-files", "-z")
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	for _, name := range names {
		code, err := readCode(root, name)
		if err != nil {
			return "", err
		}
		if code != "" {
			fmt.Fprintln(hash, name, len(code), code)
		}
	}
	return fmt.Sprintf("%.6x", hash.Sum(nil)), nil
}

// checkUnchanged returns an error if the work tree has other published code than a commit, or would build other
// binaries. Tests do not count.
func checkUnchanged(root, commit string) error {
	modules, err := Modules(root)
	if err != nil {
		return err
	}
	names, err := withUntracked(root, "diff", "-z", "--name-only", "--no-renames", commit, "--")
	if err != nil {
		return err
	}
	for _, name := range names {
		inModule := slices.ContainsFunc(modules, func(m Module) bool { return strings.HasPrefix(name, m.Dir+"/") })
		published := inModule && !testFile.MatchString(name)
		if !published && !buildFile.MatchString(name) {
			continue
		}
		code, err := readCode(root, name)
		if err != nil {
			return err
		}
		old, _ := git(root, "show", commit+":"+name) // A new file was empty.
		if code != codeOf(name, old) {
			return fmt.Errorf("%s has changed since %s", name, commit)
		}
	}
	return nil
}
