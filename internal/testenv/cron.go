//go:build unix

package testenv

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

var cronProduct = product{
	name:           "cron",
	servers:        []string{"cron"},
	searchDirs:     []string{"/usr/sbin"},
	debianPackages: []string{"cron"},
	installHint:    "apt-get install cron",
}

// CronConfig configures a cron daemon.
type CronConfig struct {
	// Crontab is the only crontab, that of root.
	Crontab string

	// Home is root's home directory, in which the commands start.
	Home string

	// Offset is how far the time zone of the daemon's machine is ahead of UTC, in whole minutes.
	Offset time.Duration
}

// Cron is Debian's cron daemon, in namespaces that give it a private /etc, /run and /var/spool. So it
// neither reads nor changes the crontabs of this machine, and its commands end with it.
type Cron struct {
	dir     string
	process *process
}

// NewCron starts a daemon for one test. The test is skipped where no namespace can be made, which
// takes Linux and root.
func NewCron(tb testing.TB, cfg CronConfig) *Cron {
	tb.Helper()
	if out, err := exec.Command("unshare", "--mount", "--pid", "--fork", "--mount-proc", "true").CombinedOutput(); err != nil {
		tb.Skipf("cron needs namespaces of its own: %v: %s", err, out)
	}
	return startForTest(tb, func(ctx context.Context) (*Cron, error) { return startCron(ctx, cfg) })
}

// cronScript runs in the new namespaces, with the daemon's directory and program as its arguments.
// It stops at the first error, so the daemon never starts with a directory of the machine.
const cronScript = `set -e
mount --bind "$0/spool" /var/spool
mount --bind "$0/run" /run
mount --bind "$0/etc" /etc
"$1" -f -L 0`

func startCron(ctx context.Context, cfg CronConfig) (*Cron, error) {
	loc, err := locate(ctx, cronProduct)
	if err != nil {
		return nil, err
	}
	c := &Cron{}
	if c.dir, err = makeWorkDir(os.TempDir(), "cron", nil); err != nil {
		return nil, err
	}
	if err := c.start(ctx, filepath.Join(loc.dir, loc.server), cfg); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cron) start(ctx context.Context, program string, cfg CronConfig) error {
	for name, content := range map[string]string{
		"etc/passwd":               "root:x:0:0:root:" + cfg.Home + ":/bin/sh\n",
		"etc/group":                "root:x:0:\ncrontab:x:1:\n",
		"etc/pam.d/cron":           "auth required pam_permit.so\naccount required pam_permit.so\nsession required pam_permit.so\n",
		"etc/localtime":            zoneFile(cfg.Offset),
		"spool/cron/crontabs/root": "MAILTO=\"\"\n" + cfg.Crontab + "\n",
		"run/crond.reboot":         "",
	} {
		path := filepath.Join(c.dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			return err
		}
	}
	log, err := os.Create(filepath.Join(c.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command("unshare", "--mount", "--propagation=private", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", cronScript, c.dir, program)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	dieWithParent(cmd.SysProcAttr)
	if c.process, err = startProcess(cmd); err != nil {
		return err
	}
	return retry(ctx, time.Minute, func(context.Context) error {
		if _, err := os.Stat(filepath.Join(c.dir, "run", "crond.pid")); err != nil {
			said, _ := os.ReadFile(log.Name())
			return fmt.Errorf("testenv: cron has not started: %w\n%s", err, said)
		}
		return nil
	})
}

// Close ends the daemon and its commands.
func (c *Cron) Close() error {
	if c.process != nil && c.process.signal(syscall.SIGKILL) == nil {
		<-c.process.done()
	}
	return os.RemoveAll(c.dir)
}

// zoneFile returns a time zone with one offset, in version 1 of the format of RFC 8536.
func zoneFile(offset time.Duration) string {
	const name = "TST\x00"
	b := append([]byte("TZif"), make([]byte, 32)...) // No transitions, leap seconds or indicators.
	for _, n := range []int{1, len(name), int(offset / time.Second)} {
		b = binary.BigEndian.AppendUint32(b, uint32(n))
	}
	return string(b) + "\x00\x00" + name
}
