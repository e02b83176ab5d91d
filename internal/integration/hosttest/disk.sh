#!/bin/bash
# disk.sh DIR builds the disk, the kernel and the initial RAM disk that all machines boot from.
set -euo pipefail
dir=$1
PATH=$PATH:/usr/sbin
suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
# shellcheck disable=SC2016 # apt expands it.
mirror=$(apt-get indextargets --format '$(REPO_URI)' "Release: $suite" 'Origin: Debian' | sed -n 1p)
rm -rf --one-file-system "$dir/root"
mmdebstrap --variant=apt --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
	--include=linux-image-amd64,tiny-initramfs,systemd-sysv,udev,dbus,nfs-kernel-server,samba,cifs-utils,procps \
	--customize-hook="chroot \$1 bash -e <'$PWD/guest.sh'" "$suite" "$dir/root" "${mirror:?this needs Debian, after apt-get update}"
cp -L "$dir"/root/{vmlinuz,initrd.img} "$dir"
mkfs.ext4 -qF -d "$dir/root" "$dir/unfinished" 2G
rm -rf --one-file-system "$dir/root"
mv "$dir/unfinished" "$dir/disk"
