package hosttest

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

// hangLimit is how long only a test that fails waits. A boot under emulation takes minutes.
const hangLimit = 8 * time.Minute

// A share is the directory that each machine has as /share.
type share string

// read returns the contents of a file, or "" if it is missing.
func (s share) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(string(s), name))
	return string(text)
}

// add appends to a file, which all users of the machines may write.
func (s share) add(t *testing.T, name, text string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(string(s), name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	require.NoError(t, err)
	defer f.Close()
	require.NoError(t, f.Chmod(0o666))
	_, err = f.WriteString(text)
	require.NoError(t, err)
}

// await waits until a file has the text that often.
func (s share) await(t *testing.T, name, text string, times int) {
	t.Helper()
	for began := time.Now(); strings.Count(s.read(name), text) < times; time.Sleep(100 * time.Millisecond) {
		require.Less(t, time.Since(began), hangLimit, "waiting for %q in %s, which has:\n%s", text, name, s.read(name))
	}
}

// A machine is a running qemu.
type machine struct {
	share   share
	agent   io.Writer // takes the paths of scripts; see guest.sh
	monitor io.Writer // takes commands for qemu
}

// buildDisk returns the directory with the results of disk.sh, which are kept until a script changes.
func buildDisk(t *testing.T) string {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	scripts := sha256.Sum256(runHere(t, "cat", "disk.sh", "guest.sh"))
	dir := filepath.Join(cache, "distlock-test", fmt.Sprintf("hosts-%.6x", scripts))
	if _, err := os.Stat(filepath.Join(dir, "disk")); err != nil {
		testenv.Command(t, "mmdebstrap", "mmdebstrap", "e2fsprogs")
		require.NoError(t, os.MkdirAll(dir, 0o755))
		runHere(t, "bash", "disk.sh", dir)
	}
	return dir
}

func runHere(t *testing.T, name string, args ...string) []byte {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return out
}

// newCable returns the two ends of a connection between machines, or to an agent.
func newCable(t *testing.T) (ends [2]*os.File) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	require.NoError(t, err)
	for i, fd := range fds {
		ends[i] = os.NewFile(uintptr(fd), "cable")
		t.Cleanup(func() { _ = ends[i].Close() })
	}
	return ends
}

// boot starts a machine whose network card shares a hub with the cables, and has no other network. It does not wait.
func boot(t *testing.T, name, disk string, dir share, cables ...*os.File) *machine {
	agent := newCable(t)
	cmd := exec.CommandContext(t.Context(), testenv.Command(t, "qemu-system-x86_64", "qemu-system-x86"),
		"-accel", "tcg", "-cpu", "Nehalem", "-m", "768", "-nodefaults", "-display", "none", "-monitor", "stdio", "-device", "virtio-rng",
		"-rtc", "base=2027-01-01T12:00:00", // No day ends during a test.
		"-kernel", disk+"/vmlinuz", "-initrd", disk+"/initrd.img", "-drive", "file="+disk+"/disk,format=raw,if=virtio,snapshot=on",
		"-append", "root=/dev/vda rw quiet norandmaps nokaslr mitigations=off tsc=reliable no_timer_check cryptomgr.notests net.ifnames=0 ipv6.disable=1 systemd.hostname="+name,
		"-virtfs", "local,mount_tag=share,security_model=none,path="+string(dir),
		"-device", "virtio-serial", "-chardev", "socket,id=agent,fd=3", "-device", "virtserialport,chardev=agent,name=agent",
		"-netdev", "hubport,id=net,hubid=0", "-device", fmt.Sprintf("virtio-net,id=nic,netdev=net,romfile=,mac=52:54:00:00:00:%x", name))
	cmd.ExtraFiles = append([]*os.File{agent[0]}, cables...)
	for i := range cables {
		cmd.Args = append(cmd.Args, "-netdev", fmt.Sprintf("socket,id=cable%d,fd=%d", i, 4+i), "-netdev", fmt.Sprintf("hubport,id=port%d,hubid=0,netdev=cable%[1]d", i))
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setsid: true} // Linux shares the CPU between sessions.
	cmd.Stderr = t.Output()
	monitor, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return &machine{share: dir, agent: agent[1], monitor: monitor}
}

// cutOff pulls the machine's cable until reconnect is called, or the test ends.
func (m *machine) cutOff(t *testing.T) (reconnect func()) {
	reconnect = func() { fmt.Fprintln(m.monitor, "set_link nic on") }
	t.Cleanup(reconnect)
	fmt.Fprintln(m.monitor, "set_link nic off")
	m.run(t, "until grep -q 0 /sys/class/net/eth0/carrier; do sleep 0.1; done")
	return reconnect
}

// A job is a script that a machine runs as root, in a process group of its own.
type job struct {
	*machine
	id string // the name of the script in the share; its results have the suffixes .pid, .out and .code
}

// start starts a script, and kills it at the end of the test.
func (m *machine) start(t *testing.T, script string) job {
	t.Helper()
	j := job{m, rand.Text()}
	m.share.add(t, j.id, "set -e; echo $$ >$0.pid\n"+script)
	fmt.Fprintln(m.agent, "/share/"+j.id)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s\n%s", script, j.output())
		}
		if j.running() {
			m.share.add(t, j.id+".kill", "kill -9 -- -"+j.pid())
			fmt.Fprintln(m.agent, "/share/"+j.id+".kill")
		}
	})
	return j
}

// run runs a script that must succeed, and returns its output.
func (m *machine) run(t *testing.T, script string) string {
	t.Helper()
	return m.start(t, script).exitsWith(t, 0)
}

func (j job) pid() string    { return strings.TrimSpace(j.share.read(j.id + ".pid")) }
func (j job) output() string { return j.share.read(j.id + ".out") }
func (j job) running() bool  { return j.share.read(j.id+".code") == "" }

// prints waits until the job has printed the text.
func (j job) prints(t *testing.T, text string) job {
	t.Helper()
	j.share.await(t, j.id+".out", text, 1)
	return j
}

// exitsWith waits for the job, and returns its output.
func (j job) exitsWith(t *testing.T, code int) string {
	t.Helper()
	j.share.await(t, j.id+".code", "\n", 1)
	require.Equal(t, strconv.Itoa(code)+"\n", j.share.read(j.id+".code"), j.output())
	return j.output()
}
