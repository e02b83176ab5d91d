// Package report stores the results of measurements, and writes them into the marked sections of a page.
package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

// A Run says when and where a backend was measured.
type Run struct {
	Commit  string `json:",omitempty"` // of the measured code, if the result is published
	Date    string
	Machine string
	Server  string // its version, if the backend has a server
}

// NewRun describes a measurement on this machine today.
func NewRun() Run {
	machine := fmt.Sprintf("%d cores", runtime.NumCPU())
	info, _ := os.ReadFile("/proc/cpuinfo") // Without it the model is left out.
	if model := regexp.MustCompile(`model name\s*: (.+)`).FindSubmatch(info); model != nil {
		machine += " (" + string(model[1]) + ")"
	}
	return Run{Date: time.Now().Format(time.DateOnly), Machine: machine + ", " + runtime.GOOS + ", " + runtime.Version()}
}

// Where returns a sentence with the commits, dates and machines of the runs.
func Where(runs []Run) string {
	var all []string
	for _, r := range runs {
		text := "on " + r.Date + " with " + r.Machine
		if r.Commit != "" {
			text = "at commit " + r.Commit + " " + text
		}
		if !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	return "Measured " + strings.Join(all, ", and ") + ". Clients and servers shared these cores.\n"
}

// Load reads the results of each backend. A file that does not exist has none.
func Load[T any](path string) (map[string]T, error) {
	results := make(map[string]T)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return results, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &results); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return results, nil
}

// Store replaces the result of one backend in a file, and keeps those of the others.
func Store[T any](path, backend string, result T) error {
	results, err := Load[T](path)
	if err != nil {
		return err
	}
	results[backend] = result
	text, err := json.MarshalIndent(results, "", "\t")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

// UpdatePage replaces the text between "<!-- generated: NAME -->" and "<!-- end -->" by the section with that
// name. If the page lacks one of the sections, it stays unchanged.
func UpdatePage(path string, sections map[string]string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	page := string(text)
	for name, section := range sections {
		begin, end := "<!-- generated: "+name+" -->", "<!-- end -->"
		before, rest, hasBegin := strings.Cut(page, begin)
		old, after, hasEnd := strings.Cut(rest, end)
		if !hasBegin || !hasEnd || strings.Contains(old, "<!-- generated:") {
			return fmt.Errorf("%s needs the line %s, and then %s", path, begin, end)
		}
		page = before + begin + "\n\n" + section + "\n" + end + after
	}
	return os.WriteFile(path, []byte(page), 0o644)
}
