#!/bin/bash
# Sets up the disk of the machines. It runs in a chroot, and starts nothing.
mktirfs -o "$(readlink -f /initrd.img)" -m no -M no --include-modules=virtio_pci,virtio_blk,crc32c_generic,ext4 "$(ls /lib/modules)"
rm -f /etc/hostname /var/lib/dbus/machine-id
truncate -s 0 /etc/machine-id /etc/resolv.conf
useradd -m app
mkdir -p /share /srv/{nfs,squash,smb} /etc/distlock
chown app: /srv/{nfs,smb}
chown 50000:50000 /srv/squash

echo '127.0.0.1 localhost' >/etc/hosts
for host in s a b; do
	address=192.0.2.$((++n))
	echo "$address $host" >>/etc/hosts
	printf '[Match]\nName=eth0\nHost=%s\n[Network]\nAddress=%s/24\nLinkLocalAddressing=no\nIgnoreCarrierLoss=yes\n' $host $address >/etc/systemd/network/$host.network
done

# A holder that assumed the usual lease of 90 s would stop too late.
printf '[nfsd]\nlease-time=50\ngrace-time=50\n' >>/etc/nfs.conf
cat >/etc/exports <<END
/srv/nfs 192.0.2.0/24(rw,no_subtree_check)
/srv/squash 192.0.2.0/24(rw,no_subtree_check,all_squash,anonuid=50000,anongid=50000)
END
printf '[global]\nload printers = no\n[smb]\npath = /srv/smb\nread only = no\n' >/etc/samba/smb.conf
printf 'test\ntest\n' | smbpasswd -sa app

# The agent runs the scripts whose paths arrive on a serial port. Neither that nor /share needs the network.
cat >/usr/local/sbin/agent <<'END'
#!/bin/bash
mount -t 9p -o trans=virtio,msize=512000 share /share
until [ -e /dev/virtio-ports/agent ]; do sleep 1; done
while read -r job; do (set -m; bash $job >>$job.out 2>&1 </dev/null; echo $? >$job.code) & done </dev/virtio-ports/agent
END
chmod +x /usr/local/sbin/agent
printf '[Unit]\nWants=network-online.target\nAfter=network-online.target\n[Service]\nExecStart=/usr/local/sbin/agent\nIgnoreSIGPIPE=no\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/agent.service
systemctl enable agent systemd-networkd
systemctl disable nfs-server smbd
systemctl mask systemd-timesyncd apt-daily.timer apt-daily-upgrade.timer nmbd samba-ad-dc getty.target e2scrub_reap e2scrub_all.timer fstrim.timer nfs-blkmap
