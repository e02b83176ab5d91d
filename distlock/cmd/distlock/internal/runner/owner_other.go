//go:build !unix

package runner

// checkWriters finds no problem on a system on which no command runs as another user.
func (source) checkWriters(string) string { return "" }

func othersMayWrite(string) bool { return false }
