// Package progresstest runs ordinary busy programs on every backend, and counts how often a waiter is overtaken.
// It checks the bounds that docs/guarantees.md states.
package progresstest
