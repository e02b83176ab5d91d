//go:build !unix

package runner

// othersMayWrite is false on a system on which no command runs as another user.
func othersMayWrite(_, _ string) bool { return false }
