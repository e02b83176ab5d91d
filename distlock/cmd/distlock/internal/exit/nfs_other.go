//go:build !linux

package exit

// LeaveNFSFiles does nothing on this system.
func LeaveNFSFiles() {}
