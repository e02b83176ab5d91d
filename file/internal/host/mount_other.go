//go:build !linux

package host

// Mount returns "": it is unknown on this system.
func Mount(string) (kind, options string) { return "", "" }

// Refresh does nothing: no way is known on this system to drop the cached names of a file server.
func Refresh(string) {}
