package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func putEvidence(t *testing.T, root string, lastCells ...string) string {
	page := "<!-- generated: faults -->\n| backend | failures | commit, date, machine |\n|---|---|---|\n"
	for _, cells := range lastCells {
		for _, name := range FaultTests(root) {
			page += "| " + name + " | " + cells + "2026-01-01, A |\n"
		}
	}
	page += "\nMachine A: 2 cores, linux, go1.27.5.\n<!-- end -->\n"
	put(t, root, evidencePage, page)
	return page
}

func TestWhichChangesOutdateResults(t *testing.T) {
	const fileMod = "module " + address + "/file\n\ngo 1.27\n\nreplace " + address + "/core => ../core\n"
	for name, c := range map[string]struct {
		file, text          string // Without a text, the file is removed.
		longTests, evidence bool   // what the change outdates
	}{
		"code":               {"core/core.go", "package core\nvar A int\n", true, true},
		"a build tag":        {"core/core.go", "//go:build unix\n\npackage core\n", true, true},
		"a removed file":     {"core/core.go", "", true, true},
		"a new script":       {"core/take.lua", "return 1\n", true, true},
		"a dependency":       {"file/go.mod", fileMod + "require example.com/driver v1.0.0\n", true, true},
		"a newer driver":     {"examples/go.mod", "module " + address + "/examples\n\nrequire example.com/driver v1.1.0\n", true, true},
		"the workspace":      {"go.work", "go 1.27\n\ngodebug panicnil=1\n\nuse (\n\t./core\n\t./file\n\t./examples\n)\n", true, true},
		"a binary's flags":   {".goreleaser.yaml", "env: [CGO_ENABLED=1]\n", true, true},
		"a test":             {"core/core_test.go", "package core\n", true, false},
		"test data":          {"core/testdata/a", "a", true, false},
		"unpublished code":   {"examples/main.go", "package main\n", true, false},
		"a tested command":   {"docs/restore.md", "```sh\ntrue\n```\n", true, false},
		"a pin":              {"file/go.mod", fileMod + "require " + address + "/core v0.0.1\n", false, false},
		"a checksum":         {"file/go.sum", "sum\n", false, false},
		"a comment":          {"core/core.go", "// Package core locks.\npackage core // Really.\n", false, false},
		"a page":             {"core/README.md", "text\n", false, false},
		"the chart's figure": {"internal/bench/chart/results.json", "{}\n", false, false},
	} {
		t.Run(name, func(t *testing.T) {
			root := repository(t)
			before, err := State(root)
			require.NoError(t, err)
			commit, err := MeasuredCommit(root)
			require.NoError(t, err)
			putEvidence(t, root, "9 (9) | 999 | 1,000 (500) | 100 | 0 | "+commit+", ")

			put(t, root, c.file, c.text)
			if c.text == "" {
				require.NoError(t, os.Remove(filepath.Join(root, c.file)))
			}
			uncommitted, err := State(root)
			require.NoError(t, err)
			require.Equal(t, c.longTests, uncommitted != before)
			_, err = MeasuredCommit(root)
			require.Equal(t, c.evidence, err != nil, err)

			must(t, root, "add", "--all")
			must(t, root, "commit", "-m", "change")
			committed, err := State(root)
			require.NoError(t, err)
			require.Equal(t, uncommitted, committed)
			err = CheckEvidence(root)
			require.Equal(t, c.evidence, err != nil, err)
		})
	}
}

func TestEachRowOfEvidenceMustCount(t *testing.T) {
	root := repository(t)
	replaced := must(t, root, "rev-parse", "HEAD")
	must(t, root, "commit", "--amend", "-m", "amended")
	head := must(t, root, "rev-parse", "HEAD")
	good := "0 | " + head + ", "
	for want, rows := range map[string][]string{
		"no table":           nil,
		"has failures":       {good, "10 | " + head + ", "},
		"fewer than":         {good, "9 (9) | 1,200 | 200 (100) | " + good},
		"no commit":          {good, "0 | "},
		"not in the history": {good, "0 | " + replaced + ", "},
	} {
		putEvidence(t, root, rows...)
		require.ErrorContains(t, CheckEvidence(root), want)
	}
}

func TestEvidenceNeedsEveryRowAndOneVersionOfGo(t *testing.T) {
	root := repository(t)
	page := putEvidence(t, root, "0 | "+must(t, root, "rev-parse", "HEAD")+", ")
	require.NoError(t, CheckEvidence(root))
	for line := range strings.Lines(page) {
		if strings.HasPrefix(line, "| `") {
			put(t, root, evidencePage, strings.Replace(page, line, "", 1))
			require.ErrorContains(t, CheckEvidence(root), "has no row for", line)
		}
	}
	put(t, root, evidencePage, strings.Replace(page, "Machine A", "Machine B: 4 cores, linux, go1.27.3.\nMachine A", 1))
	require.ErrorContains(t, CheckEvidence(root), "one version of Go")
}

func TestTheReleaseWorkflowGetsTheTestedVersionOfGo(t *testing.T) {
	page, err := os.ReadFile("../../../" + evidencePage)
	require.NoError(t, err)
	printed, err := exec.CommandContext(t.Context(), "bash", "dist.sh", "tested_go").Output()
	require.NoError(t, err)
	require.Equal(t, goVersion.FindStringSubmatch(string(page))[1]+"\n", string(printed))
}

func TestBoundsOfWaitersCountAsCode(t *testing.T) {
	page, err := os.ReadFile("../../../" + evidencePage)
	require.NoError(t, err)
	code := codeOf(evidencePage, string(page))
	require.Contains(t, code, "| PostgreSQL |")
	require.NotContains(t, code, "generated")
}

func TestEvidenceNeedsAHundredPauses(t *testing.T) {
	root := t.TempDir()
	put(t, root, evidencePage, "<!-- generated: faults -->\n| `redis`, pauses only | 2 (2) | 700 | 0 (0) | 99 | 0 |\n")
	require.ErrorContains(t, CheckEvidence(root), "fewer than 100 pauses")
	put(t, root, evidencePage, "<!-- generated: faults -->\n| `redis`, pauses only | 2 (2) | 700 | 0 (0) | 100 | 0 |\n")
	require.ErrorContains(t, CheckEvidence(root), "no commit")
}
