package host

import "testing"

func TestLocalLocks(t *testing.T) {
	const mounts = `22 1 253:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard
31 22 0:40 / /mnt/nfs rw,relatime shared:2 - nfs4 server:/x rw,vers=4.2,hard,local_lock=none,addr=10.0.0.1
32 22 0:41 / /mnt/old rw,relatime - nfs server:/x rw,vers=3,nolock,local_lock=all
33 22 0:42 / /mnt/smb rw - cifs //server/x rw,vers=3.1.1,nobrl
34 22 0:43 / /mnt/ssh\040fs rw - fuse.sshfs me@host: rw,user_id=0
`
	for id, want := range map[string]string{"22": "", "31": "", "32": "nolock", "33": "nobrl", "34": "", "3": ""} {
		kind, options := parseMount(mounts, id)
		if why := LocalLockOption(options); why != want || IsFUSE(kind) != (id == "34") || kind == "" != (id == "3") {
			t.Errorf("mount %s, of type %q with %q: %q", id, kind, options, why)
		}
	}
	if kind, _ := Mount(t.TempDir()); kind == "" {
		t.Error("the mount of a temporary directory was not found")
	}
}
