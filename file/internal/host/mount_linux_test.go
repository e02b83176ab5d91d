package host

import (
	"testing"
	"time"
)

func TestLocalLocks(t *testing.T) {
	const mounts = `22 1 253:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard
31 22 0:40 / /mnt/nfs rw,relatime shared:2 - nfs4 server:/x rw,vers=4.2,hard,local_lock=none,addr=10.0.0.1
32 22 0:41 / /mnt/old rw,relatime - nfs server:/x rw,vers=3,nolock,local_lock=all
33 22 0:42 / /mnt/smb rw - cifs //server/x rw,vers=3.1.1,nobrl
34 22 0:43 / /mnt/ssh\040fs rw - fuse.sshfs me@host: rw,user_id=0
`
	for id, want := range map[string]string{"22": "", "31": "", "32": "nolock", "33": "nobrl", "34": "", "3": ""} {
		kind := parseMount(mounts, id).kind
		options := parseMount(mounts, id).options
		if why := LocalLockOption(options); why != want || IsFUSE(kind) != (id == "34") || kind == "" != (id == "3") {
			t.Errorf("mount %s, of type %q with %q: %q", id, kind, options, why)
		}
	}
	if kind, _ := Mount(t.TempDir()); kind == "" {
		t.Error("the mount of a temporary directory was not found")
	}
}

const mountStats = `device a:/ mounted on /mnt with fstype nfs4 statvers=1.1
	nfsv4:	bm0=0xfdffbfff,sessions,pnfs=not configured,lease_time=120,lease_expired=0
device b:/ mounted on /old with fstype nfs4 statvers=1.1
	nfsv4:	bm0=0xfdffbfff,sessions,pnfs=not configured
device c:/ mounted on /mnt/a\040b with fstype nfs4 statvers=1.1
	nfsv4:	bm0=0xfdffbfff,sessions,pnfs=not configured,lease_time=30,lease_expired=0
`

func TestLeaseOfAMount(t *testing.T) {
	for m, seconds := range map[mount]float64{
		{"/mnt", "nfs4", "rw,vers=4.2"}:       120,
		{`/mnt/a\040b`, "nfs", "rw,vers=4.0"}: 30,
		{"/old", "nfs4", "rw,vers=4.1"}:       90,
		{}:                                    90,
		{"/three", "nfs", "rw,vers=3"}:        0,
		{"/mnt", "nfs4", "rw,vers=4.2,local_lock=flock"}: 0,
	} {
		if got := leaseOf(m, mountStats); got.Seconds() != seconds {
			t.Errorf("%+v has the lease %v", m, got)
		}
	}
}

func FuzzLeaseOfAMount(f *testing.F) {
	f.Add("1 2 0:4 / /mnt rw - nfs4 a:/ rw,vers=4.2", mountStats)
	f.Fuzz(func(t *testing.T, mounts, stats string) {
		m := parseMount(mounts, "1")
		if lease := leaseOf(m, stats); m.kind == "nfs4" && LocalLockOption(m.options) == "" && lease < time.Second {
			t.Errorf("%+v has the lease %v", m, lease)
		}
	})
}
