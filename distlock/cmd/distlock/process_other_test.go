//go:build unix && (!linux || otherunix)

package main

// inheritsOrphans says whether distlock becomes the parent of its command's orphans.
const inheritsOrphans = false
