//go:build !linux

package runner

// isOpenForWriting cannot tell on this system.
func isOpenForWriting(string) bool { return false }
