//go:build !otherunix

package main

// inheritsOrphans says whether distlock becomes the parent of its command's orphans.
const inheritsOrphans = true
