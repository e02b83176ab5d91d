// Package slowtest checks, on real servers and with the default settings, that a provider tells a slow
// connection from a dead one.
package slowtest
