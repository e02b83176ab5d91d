package main

import (
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// On macOS and Windows, SSL_CERT_FILE must not replace the system's certificates. A test cannot add an authority
// to those, so this one reads the setting that crypto/x509 obeys.
func TestToolKeepsTheSystemsCertificates(t *testing.T) {
	const want = "x509sslcertoverrideplatform=0"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		t.Fatal("the program has no build information")
	}
	var defaults []string
	for _, setting := range info.Settings {
		if setting.Key == "DefaultGODEBUG" {
			defaults = strings.Split(setting.Value, ",")
		}
	}
	if !slices.Contains(defaults, want) {
		t.Errorf("the defaults of GODEBUG are %q, want %s among them", defaults, want)
	}
}
