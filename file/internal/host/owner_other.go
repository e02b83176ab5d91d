//go:build !unix

package host

import "io/fs"

// Dead returns false: it cannot be known here.
func Dead(int) bool { return false }

// Foreign returns false: file owners do not matter here.
func Foreign(fs.FileInfo) (name string, foreign bool) { return "", false }

// ForeignGroup returns false, as Foreign does.
func ForeignGroup(fs.FileInfo) (name string, foreign bool) { return "", false }

// InGroup returns false.
func InGroup(fs.FileInfo) bool { return false }

// Owners returns placeholders.
func Owners(fs.FileInfo) (usr, group string) { return "?", "?" }

// GroupOf returns false.
func GroupOf(string) (gid int, ok bool) { return 0, false }

// Own is always false here.
func Own(fs.FileInfo) bool { return false }
