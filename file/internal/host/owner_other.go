//go:build !unix

package host

import "io/fs"

// Foreign returns false: files have no owner here that would matter.
func Foreign(fs.FileInfo) (name string, foreign bool) { return "", false }

// ForeignGroup returns false, as Foreign does.
func ForeignGroup(fs.FileInfo) (name string, foreign bool) { return "", false }

// Owners returns nothing that is known.
func Owners(fs.FileInfo) (usr, group string) { return "?", "?" }

// GroupOf returns false.
func GroupOf(string) (gid int, ok bool) { return 0, false }
