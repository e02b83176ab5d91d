package hosttest

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A site is the three machines.
type site struct {
	share
	s, a, b *machine
}

const mountAll = `install /share/distlock /share/probe /usr/local/bin
mount --mkdir -t nfs s:/srv/nfs /mnt/nfs4
mount --mkdir -t nfs -o vers=4.0 s:/srv/nfs /mnt/nfs40
mount --mkdir -t nfs -o vers=3 s:/srv/nfs /mnt/nfs3
mount --mkdir -t nfs -o vers=3,nolock s:/srv/nfs /mnt/nolock
mount --mkdir -t nfs s:/srv/squash /mnt/squash
mount --mkdir -t cifs -o username=app,password=test,uid=app,gid=app //s/smb /mnt/smb
mount --mkdir -t cifs -o username=app,password=test,dir_mode=0777,file_mode=0777,nosharesock //s/smb /mnt/azure`

// The scenarios share the machines, and so take turns.
func TestNightlyHosts(t *testing.T) {
	locktest.Nightly(t)
	disk := buildDisk(t)
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o777))
	runHere(t, "env", "CGO_ENABLED=0", "go", "build", "-tags=noetcd,nomongodb,nos3,nogcs,noazblob,nodynamodb,nokubernetes,nosqlite", "-o", dir, "./probe", "../../../distlock/cmd/distlock")
	runHere(t, "cp", "-r", "../../../docs/deploy", dir)
	toA := newCable(t)
	toB := newCable(t)
	h := site{share: share(dir)}
	h.s = boot(t, "s", disk, h.share, toA[0], toB[0])
	h.a = boot(t, "a", disk, h.share, toA[1])
	h.b = boot(t, "b", disk, h.share, toB[1])
	h.s.run(t, "systemctl start nfs-server smbd")
	h.onBoth(t, mountAll)

	for _, mount := range []string{"nfs4", "nfs40", "nfs3"} {
		t.Run("contention on "+mount, func(t *testing.T) { h.contend(t, newPlace(mount)) })
		t.Run("caches on "+mount, func(t *testing.T) { h.seePastCaches(t, newPlace(mount)) })
	}
	t.Run("contention in a group", func(t *testing.T) { h.contend(t, newPlace("squash")+"?mode=0660") })
	t.Run("jobs", h.runJobsOnce)
	t.Run("doctor", h.examineMounts)
	t.Run("smb", h.waitOnSMB)
	t.Run("partition", h.cutOffAClient)
	t.Run("restart", h.restartTheServer)
	t.Run("service unit", h.serveOnOneHost)
	t.Run("cron unit", h.runALineAtBoot)
}

func (h site) onBoth(t *testing.T, script string) (output string) {
	t.Helper()
	first := h.a.start(t, script)
	return h.b.run(t, script) + first.exitsWith(t, 0)
}

// A place is a directory of locks, which may be followed by the parameters of its URL.
type place string

func newPlace(mount string) place { return place("/mnt/" + mount + "/" + rand.Text()) }

// app returns a script that becomes the command, as an ordinary user whose locks are in the place.
func (p place) app(command string) string {
	return fmt.Sprintf("HOME=~app DISTLOCK_URL='file://%s' exec setpriv --reuid app --regid app --init-groups %s", p, command)
}

// hold ends the arguments of a "distlock run" that keeps its lock.
const hold = " -- sh -c 'echo holding; exec sleep 1h'"

const ok = "<nil>"

// obey starts the probe. tell gives it a command, and returns the error.
func (m *machine) obey(t *testing.T, p place) (tell func(command string) string) {
	commands := rand.Text()
	m.share.add(t, commands, "")
	j := m.start(t, p.app("probe obey /share/"+commands))
	told := 0
	return func(command string) string {
		t.Helper()
		told++
		m.share.add(t, commands, command+"\n")
		m.share.await(t, j.id+".out", "result: ", told)
		result, _, _ := strings.Cut(strings.Split(j.output(), "result: ")[told], "\n")
		return result
	}
}

// contend judges exclusion, tokens and values. Both clients append to one file, whose line numbers are the clock of the history.
func (h site) contend(t *testing.T, p place) {
	log := rand.Text()
	h.add(t, log, "")
	first := h.a.start(t, p.app("probe contend 1 >>/share/"+log))
	h.b.run(t, p.app("probe contend 2 >>/share/"+log))
	first.exitsWith(t, 0)
	var ops []history.Op
	called := make(map[uint64]int64)
	var now int64
	for line := range strings.Lines(h.read(log)) {
		now++
		var op history.Op
		require.NoError(t, json.Unmarshal([]byte(line), &op))
		if called[op.Actor] == 0 {
			called[op.Actor] = now
			continue
		}
		op.Call = called[op.Actor]
		op.Return = now
		ops = append(ops, op)
		delete(called, op.Actor)
	}
	for i, object := range []history.Object{{Kind: history.Lock}, {Kind: history.RWLock}, {Kind: history.Semaphore, Limit: 2}} {
		object.Tokens = history.Increasing
		require.NotEmpty(t, history.ByObject(ops)[i])
		history.Require(t, object, history.ByObject(ops)[i])
	}
}

// Each step follows one that has left the opposite in the client's caches.
func (h site) seePastCaches(t *testing.T, p place) {
	require.Contains(t, h.b.run(t, p.app("distlock inspect x")), "not found")
	a := h.a.obey(t, p)
	b := h.b.obey(t, p)
	require.Equal(t, ok, a("try x"))
	require.Contains(t, h.b.run(t, p.app("distlock inspect x")), " on a ", "the directory is new")
	require.Equal(t, ok+ok+ok+ok, a("release x")+b("try x")+b("release x")+a("try x"))
	require.NotEqual(t, ok, b("wait-briefly x"))
	require.Equal(t, 2, strings.Count(h.onBoth(t, p.app("distlock inspect x")), " on a "), "b has the file open, and has written to it")

	h.b.run(t, p.app("distlock break --yes x"))
	require.Equal(t, ok, b("try x"))
	require.Contains(t, a("release x"), "lost")
	require.Equal(t, ok+ok+ok, b("release x")+a("try x")+a("release x"))

	// NFS only renames x, because a has it open. It really removes y.
	require.Equal(t, ok+ok+ok+ok, b("try y")+b("release y")+b("try x")+b("release x"))
	h.b.run(t, p.app("ls -l "+string(p)))
	h.a.run(t, p.app("distlock gc --older-than 0s"))
	for _, try := range []string{"try x", "try y"} {
		require.Equal(t, ok, b(try))
		require.Contains(t, a(try), " on b")
	}
}

func (h site) runJobsOnce(t *testing.T) {
	p := newPlace("nfs4")
	h.add(t, "runs", "")
	h.add(t, "jobs", "# distlock: report\n@every 24h echo began >>/share/runs; until [ -e /share/finish ]; do sleep 1; done\n")
	h.a.start(t, p.app("distlock cron /share/jobs"))
	h.b.start(t, p.app("distlock cron /share/jobs"))
	h.await(t, "runs", "began", 1)
	h.a.run(t, p.app("sh -c 'until distlock inspect report | grep -qi wait; do sleep 1; done'"))
	require.Equal(t, 2, strings.Count(h.onBoth(t, p.app("distlock jobs --check")), "running"))
	h.add(t, "finish", "")
	h.onBoth(t, p.app("sh -c 'while distlock jobs | grep -q running; do sleep 1; done'"))
	require.Equal(t, "began\n", h.read("runs"))
}

func (h site) examineMounts(t *testing.T) {
	require.Regexp(t, `lease\W+50s`, h.a.run(t, newPlace("nfs4").app("distlock doctor")))
	require.Contains(t, h.a.run(t, newPlace("nfs3").app("distlock doctor")), "prefer NFSv4")
	require.Contains(t, h.a.start(t, newPlace("nolock").app("distlock doctor")).exitsWith(t, 1), "mounted with nolock")
	require.Contains(t, h.a.start(t, newPlace("azure").app("distlock doctor")).exitsWith(t, 69), "Azure Blob")

	p := newPlace("squash")
	require.Regexp(t, "mode=0660.*all_squash", h.a.start(t, p.app("distlock run x -- true")).exitsWith(t, 69))
	p += "?mode=0660"
	h.a.start(t, p.app("distlock run x"+hold)).prints(t, "holding")
	h.b.start(t, p.app("distlock run --try x -- true")).exitsWith(t, 1)
}

func (h site) waitOnSMB(t *testing.T) {
	p := newPlace("smb")
	holder := h.a.start(t, p.app("distlock run backup"+hold)).prints(t, "holding")
	h.a.start(t, p.app("distlock run --shared data"+hold)).prints(t, "holding")
	h.b.run(t, p.app("distlock run --shared --try data -- true"))
	require.Regexp(t, "(?s)backup .*data ", h.b.run(t, p.app("distlock ls")))
	require.Contains(t, h.b.start(t, p.app("distlock doctor")).exitsWith(t, 1), "SMB is unsafe")
	require.Contains(t, h.b.start(t, p.app("distlock break --yes backup")).exitsWith(t, 69), "cannot be removed")
	waiter := h.b.start(t, p.app("distlock run backup -- true")).prints(t, "waiting")
	h.a.run(t, "kill "+holder.pid())
	waiter.exitsWith(t, 0)
}

func (h site) cutOffAClient(t *testing.T) {
	p := newPlace("nfs4")
	var holders, successors []job
	for i, run := range []string{p.app("distlock run x"), newPlace("nfs40").app("distlock run x"), p.app("distlock run --path " + string(p) + ".lock")} {
		h.add(t, fmt.Sprint("work", i), "")
		work := fmt.Sprintf(" -- bash -c 'echo holding; exec 3<> <(:); while echo $HOSTNAME >>/share/work%d; do read -t 0.5 -u 3; done'", i)
		holders = append(holders, h.a.start(t, run+work).prints(t, "holding"))
		successors = append(successors, h.b.start(t, run+work))
	}
	old := newPlace("nfs3")
	kept := h.a.start(t, old.app("distlock run x"+hold)).prints(t, "holding")
	a := h.a.obey(t, p)
	require.Equal(t, ok+ok, a("try released")+a("try lost"))
	h.b.start(t, p.app("distlock run y"+hold)).prints(t, "holding")
	signalled := h.a.start(t, p.app("distlock run y -- true")).prints(t, "waiting")

	// This process begins on a local disk, and the volume is mounted over its directory later.
	late := h.a.obey(t, "/var/tmp/late")
	require.Equal(t, ok+ok, late("try before")+late("release before"))
	h.a.run(t, "mount --bind "+string(p)+" /var/tmp/late")
	require.Equal(t, ok, late("try after"))

	h.add(t, "daily", "@every 24h true\n")
	runner := h.a.start(t, p.app("distlock cron /share/daily")).prints(t, "succeeded")

	reconnect := h.a.cutOff(t)
	h.a.start(t, p.app("timeout 10 distlock ls")).exitsWith(t, 124)
	h.a.run(t, "kill "+signalled.pid()+" "+runner.pid())
	runner.exitsWith(t, 0)
	signalled.exitsWith(t, 128+15)
	h.a.start(t, p.app("distlock run --timeout 2s y -- true")).exitsWith(t, 69)
	require.Contains(t, a("wait-briefly y"), "does not reply")
	require.NotEqual(t, ok, a("release released"))
	for i := range holders {
		successors[i].prints(t, "holding")
		holders[i].exitsWith(t, 79)
		require.NotContains(t, h.read(fmt.Sprint("work", i)), "b\na", "the first command has worked beside its successor")
	}
	require.Contains(t, a("err lost"), "has not confirmed")
	require.Contains(t, late("err after"), "has not confirmed")
	h.b.start(t, old.app("distlock run --try x -- true")).exitsWith(t, 1)
	require.True(t, kept.running(), "NFSv3 keeps the lock")

	reconnect()
	require.Equal(t, ok+ok, a("wait released")+a("wait lost"))
}

// A client of NFS 4.0 makes the grace period last a whole lease, during which the acquires block.
func (h site) restartTheServer(t *testing.T) {
	var holders []job
	var places []place
	for _, mount := range []string{"nfs4", "nfs40"} {
		p := newPlace(mount)
		places = append(places, p)
		holders = append(holders, h.b.start(t, p.app("distlock run x"+hold)).prints(t, "holding"))
	}
	b := h.b.obey(t, places[0])
	require.Equal(t, ok, b("try kept"))
	h.s.run(t, "systemctl restart nfs-server")
	require.Equal(t, ok+ok, b("wait new")+b("err kept"))
	for i, p := range places {
		h.a.start(t, p.app("distlock run --try x -- true")).exitsWith(t, 1)
		require.True(t, holders[i].running())
	}
}

func (h site) serveOnOneHost(t *testing.T) {
	h.add(t, "served", "")
	h.add(t, "my-server", `#!/usr/bin/perl
$SIG{TERM} = sub { $n++ };
system 'echo $(uname -n) serves >>/share/served';
sleep 1 until $n;
sleep 1 for 1..5;
system "echo $n SIGTERM >>/share/served"`)
	h.onBoth(t, "install /share/my-server /usr/local/bin; cp /share/deploy/one-host.service /etc/systemd/system; echo DISTLOCK_URL=file:///mnt/nfs4/service >/etc/distlock/env")
	h.a.run(t, "systemctl enable --now one-host")
	h.await(t, "served", "a serves", 1)
	h.b.run(t, "systemctl enable --now one-host; until journalctl -u one-host | grep -q waiting; do sleep 1; done")
	h.a.run(t, "systemctl disable --now one-host")
	h.await(t, "served", "b serves", 1)
	h.b.run(t, "pkill -9 -x my-server")
	h.await(t, "served", "b serves", 2)
	require.Equal(t, "a serves\n1 SIGTERM\nb serves\nb serves\n", h.read("served"))
}

// The line is due at the boot, and its script is on a mount that comes late.
func (h site) runALineAtBoot(t *testing.T) {
	h.add(t, "booted", "")
	h.s.run(t, "echo 'echo ran' >/srv/nfs/line.sh")
	h.a.run(t, `cd /etc/systemd/system
cp /share/deploy/distlock-cron.service .
printf '[Unit]\nDefaultDependencies=no\nAfter=network-online.target\nBefore=data.mount\n[Service]\nType=oneshot\nExecStart=sleep 30\n[Install]\nWantedBy=remote-fs.target\n' >slow.service
systemctl enable distlock-cron slow
echo '@every 24h sh /data/line.sh >>/share/booted 2>&1' >/etc/distlock/crontab
echo DISTLOCK_URL=file:///var/tmp/locks >/etc/distlock/env
echo 's:/srv/nfs /data nfs defaults 0 0' >/etc/fstab
sync`)
	fmt.Fprintln(h.a.monitor, "system_reset")
	h.await(t, "booted", "\n", 1)
	require.Equal(t, "ran\n", h.read("booted"))
}
