package main

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
)

func TestDoctorOnFiles(t *testing.T) {
	url := newLockDir(t)
	if out, errs := runTool(t, url+"?polling=true", 1, "doctor"); !strings.Contains(out, "warning: waiters poll: Options.Polling (polling in a URL) is set") || errs != "" {
		t.Errorf("doctor prints %q, %q; want a warning", out, errs)
	}
	// Where the system cannot wake waiters, they can only poll.
	out, errs := runTool(t, url, 0, "doctor")
	if !strings.HasPrefix(strings.Join(strings.Fields(out), " "), "backend file url file:///") || !strings.HasSuffix(out, "\nhealthy") || errs != "" {
		t.Errorf("doctor prints %q, %q", out, errs)
	}
	if strings.Contains(out, "\x1b") {
		t.Errorf("doctor prints %q; want no colour where there is no terminal", out)
	}

	blocked := filepath.Join(tempDir(t), "a file")
	if err := os.WriteFile(blocked, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, _ := runTool(t, backend.FileURL(blocked), 69, "doctor"); !strings.Contains(out, "unusable: ") {
		t.Errorf("doctor on a file instead of a directory prints %q", out)
	}
}

func TestDoctorForScripts(t *testing.T) {
	out, _ := runTool(t, newLockDir(t)+"?polling=true", 1, "doctor", "--json")
	var d struct {
		Verdict  string
		Facts    map[string]string
		Warnings []string
	}
	if err := json.Unmarshal([]byte(out), &d); err != nil || d.Verdict != "warnings" || d.Facts["waiters"] != "poll" || len(d.Warnings) != 1 {
		t.Errorf("doctor --json prints %s, %v", out, err)
	}
	if out, _ := runTool(t, newLockDir(t), 0, "doctor", "--json"); !strings.Contains(out, `"warnings": []`) {
		t.Errorf("doctor --json prints %s; want [] for an empty list", out)
	}
}

func TestDoctorWithoutAServer(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := silent.Addr().String()
	_ = silent.Close()
	for _, scheme := range []string{"redis", "postgres"} {
		out, _ := runTool(t, fmt.Sprintf("%s://me:secret@%s/1", scheme, addr), 69, "doctor")
		if !strings.Contains(out, "nothing listens at that address") || !strings.Contains(out, addr) || strings.Contains(out, "secret") {
			t.Errorf("doctor prints %q; want the address, the fix and no password", out)
		}
	}
	if out, _ := runTool(t, "postgres://me@"+addr+"/1", 69, "doctor"); !strings.Contains(out, "nothing listens at that address") || !strings.Contains(out, `connect as "me"`) {
		t.Errorf("doctor prints %q; want the user and the fix", out)
	}
	for _, url := range []string{"mem:", "gopher://x", "redis://x/?sensible=yes"} {
		if _, errs := runTool(t, url, 64, "doctor"); errs == "" {
			t.Errorf("doctor on %s says nothing", url)
		}
	}
}

func TestMessagesForUsersOfURLs(t *testing.T) {
	t.Parallel()
	if out, _ := runTool(t, "unix:///nonexistent/redis.sock", 69, "doctor", "--json"); !strings.Contains(out, `"backend": "redis"`) {
		t.Errorf("doctor on a missing socket prints %q", out)
	}
	if _, errs := runTool(t, "reds://x", 64, "ls"); !strings.Contains(errs, "known are") || strings.Contains(errs, "distlock/all") {
		t.Errorf("for a mistyped scheme doctor says %q; want no advice to import what the tool has", errs)
	}
	if _, errs := runTool(t, "postgres://"+locktest.Refusing(t)+"/db?lease=10s", 64, "ls"); !strings.Contains(errs, "add mode=table") {
		t.Errorf("for a parameter of tables doctor says %q", errs)
	}
}
