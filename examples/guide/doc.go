// Package guide has the code that the manual quotes, with one file for each page. A test keeps the two equal, so each
// short snippet of the manual compiles.
package guide

import "context"

// Work stands for a function of your own program. It must stop when its context ends.
type Work = func(ctx context.Context) error
