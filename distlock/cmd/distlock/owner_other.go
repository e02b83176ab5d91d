//go:build !unix

package main

// rootAmongOthers returns false: there is no root here.
func rootAmongOthers(string) bool { return false }
