package release

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// MeasuredCommit returns the commit that a published measurement of the work tree at root must name. It fails
// if published code is not committed.
func MeasuredCommit(root string) (string, error) {
	if err := checkUnchanged(root, "HEAD"); err != nil {
		return "", fmt.Errorf("a published table names its commit, so commit first: %w", err)
	}
	return git(root, "rev-parse", "--short=8", "HEAD")
}

const evidencePage = "docs/guarantees.md"

// passedRow matches the last two cells of a row that package torture writes: no failures, and the commit.
var passedRow = regexp.MustCompile(`\| 0 \| ([0-9a-f]{8,}), [^|]*\|\s*$`)

// briefRow matches a row with fewer than 1,000 kills, unless it is a test of pauses only.
var briefRow = regexp.MustCompile("^\\| `[^`]+` " + `\|[^|]*\|[^|]*\| \d{1,3} \(`)

// briefPauseRow matches a test of pauses only that has fewer than 100 of them.
var briefPauseRow = regexp.MustCompile(`, pauses only (\|[^|]*){3}\| \d{1,2} \|`)

// goVersion matches the version of Go in the description of a machine. dist.sh reads the same lines.
var goVersion = regexp.MustCompile(`(?m)^Machine .*, go([0-9.]+)\.$`)

// FaultTests returns the first cell of each row that the table of fault tests must have.
func FaultTests(root string) []string {
	backends := []string{"file", "postgres", "redis", "redis-cluster", "redis-sentinel", "redlock", "sqldb", "sqldb-postgres", "sqldb-sqlite"}
	// Each further backend has a generated file for the build tag that leaves it out.
	generated, _ := fs.Glob(os.DirFS(root), "distlock/all/*_off_gen.go") // The pattern is valid.
	for _, file := range generated {
		backends = append(backends, strings.TrimSuffix(filepath.Base(file), "_off_gen.go"))
	}
	rows := []string{"`redis`, pauses only", "`redlock`, pauses only"}
	for _, backend := range backends {
		rows = append(rows, "`"+backend+"`")
	}
	return rows
}

// CheckEvidence returns an error unless docs/guarantees.md shows that each of the [FaultTests] has passed at its full length,
// with one version of Go, on an ancestor of HEAD with the published code of the work tree at root. Tests, docs, comments
// and pins may have changed since.
func CheckEvidence(root string) error {
	page, err := os.ReadFile(filepath.Join(root, evidencePage))
	if err != nil {
		return err
	}
	_, table, _ := strings.Cut(string(page), "<!-- generated: faults -->")
	table, _, _ = strings.Cut(table, "<!-- end -->")
	commits := make(map[string]bool)
	for row := range strings.Lines(table) {
		if briefRow.MatchString(row) {
			return fmt.Errorf("this row of %s has fewer than 1,000 kills: %s", evidencePage, strings.TrimSpace(row))
		}
		if briefPauseRow.MatchString(row) {
			return fmt.Errorf("this row of %s has fewer than 100 pauses: %s", evidencePage, strings.TrimSpace(row))
		}
		if match := passedRow.FindStringSubmatch(row); match != nil {
			commits[match[1]] = true
		} else if strings.HasPrefix(row, "| `") {
			return fmt.Errorf("this row of %s has failures, or no commit: %s", evidencePage, strings.TrimSpace(row))
		}
	}
	if len(commits) == 0 {
		return fmt.Errorf("%s has no table of fault tests", evidencePage)
	}
	for commit := range commits {
		if _, err := git(root, "merge-base", "--is-ancestor", commit, "HEAD"); err != nil {
			return fmt.Errorf("%s names the commit %s, which is not in the history of HEAD", evidencePage, commit)
		}
		if err := checkUnchanged(root, commit); err != nil {
			return fmt.Errorf("%s describes other code: %w", evidencePage, err)
		}
	}
	for _, name := range FaultTests(root) {
		if !strings.Contains(table, "\n| "+name+" |") {
			return fmt.Errorf("%s has no row for %s", evidencePage, name)
		}
	}
	return checkOneGoVersion(table)
}

// checkOneGoVersion returns an error unless the table says with which version of Go to build the released binaries.
func checkOneGoVersion(table string) error {
	versions := make(map[string]bool)
	for _, match := range goVersion.FindAllStringSubmatch(table, -1) {
		versions[match[1]] = true
	}
	if len(versions) != 1 {
		return fmt.Errorf("the fault tests in %s must name one version of Go, and name %d", evidencePage, len(versions))
	}
	return nil
}
