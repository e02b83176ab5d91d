package crontab

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// usersHost has the users root, app and node, and the programs id and node.
type usersHost struct{}

func (usersHost) HasUser(name string) bool       { return name == "root" || name == "app" || name == "node" }
func (usersHost) HasProgram(name, _ string) bool { return name == "id" || name == "node" }

func TestColumnOfUsersInAUsersOwnFile(t *testing.T) {
	for name, c := range map[string]struct {
		user, text string
		system     bool
		jobs       string // the user and command of each; "" if the file is refused
		message    string // a part of the warnings or the error
	}{
		"no column":            {"app", "@daily id -un", false, "app: id -un;", "[]"},
		"its user":             {"app", "@daily app id", false, "app: id;", "app is taken for a user; remove that word from each line"},
		"its user, --system":   {"app", "@daily app id", true, "app: id;", "[]"},
		"root":                 {"app", "@daily app id\n@daily root id", false, "", "line 2: this is the crontab of app"},
		"root, --system":       {"app", "@daily root id", true, "", "cannot run as root; move the line, without that word,"},
		"no column, --system":  {"app", "@daily id app", true, "", "leave out --system"},
		"a path, --system":     {"app", "@daily /bin/id -un", true, "", "leave out --system"},
		"one stray line":       {"app", "@daily root id\n@daily id", false, "app: root id;app: id;", "line 1: root is a user"},
		"a program named root": {"app", "@daily root -b", false, "app: root -b;", "root is not in PATH"},
		"a relative PATH":      {"app", "PATH=bin\n@daily app id", false, "app: app id;", "app is not in PATH"},
		"a program":            {"node", "@daily node id", false, "node: node id;", "if the user is meant, remove that word"},
		"a program, --system":  {"node", "@daily node id", true, "node: id;", "[]"},
		"another's program":    {"app", "@daily node id", false, "app: node id;", "[]"},
	} {
		file, err := Parse(c.text, Options{User: c.user, System: c.system, Zone: time.UTC, Host: usersHost{}})
		message := fmt.Sprint(err)
		var jobs strings.Builder
		if err == nil {
			message = fmt.Sprint(file.Warnings)
			for _, job := range file.Jobs {
				fmt.Fprintf(&jobs, "%s: %s;", job.User, job.Command)
			}
		}
		if jobs.String() != c.jobs || !strings.Contains(message, c.message) {
			t.Errorf("%s: %q, %s; want %q, %s", name, &jobs, message, c.jobs, c.message)
		}
		if strings.Contains(message, "give --system") {
			t.Errorf("%s: the advice would break the other files of the directory: %s", name, message)
		}
	}
}

// Runners up to f154effc read a user's file as any other, and must share its jobs.
func TestLineWithAUserHasOneNameInAnyFile(t *testing.T) {
	nameIn := func(user string) string {
		file, err := Parse("@daily app id", Options{User: user, Zone: time.UTC, Host: usersHost{}})
		if err != nil {
			t.Fatal(err)
		}
		return file.Jobs[0].Name
	}
	if nameIn("app") != nameIn("") {
		t.Errorf("the names are %s and %s", nameIn("app"), nameIn(""))
	}
}
