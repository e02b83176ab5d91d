//go:build !unix

package backend

// rootInForeignDir returns false: there is no root here.
func rootInForeignDir(string) bool { return false }
