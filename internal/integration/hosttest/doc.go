// Package hosttest tests file locks on real NFS and SMB, and the manual's units under real systemd. It boots three
// Debian machines under qemu: the server s, and the clients a and b. They reach only each other.
//
// The first run builds their disk from the packages of this machine's Debian release, for which it needs root.
package hosttest
