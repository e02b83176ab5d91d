package docs

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/option"
)

// The table of common options is that of package option.
func TestCommonOptions(t *testing.T) {
	short := func(d time.Duration) string { return regexp.MustCompile(`h0m0s$`).ReplaceAllString(d.String(), "h") }
	table := ""
	for _, f := range (option.Set{option.Lease(nil), option.MaxHold(nil), option.Poll(nil), option.FIFO(nil), option.Retention(nil), option.ClockSkew(nil)}) {
		value, limits := "none", ""
		switch {
		case f.Name == "FIFO":
			value = "false"
		case f.Max > 0:
			value, limits = short(f.Default), short(f.Min)+" to "+short(f.Max)+" "
		case f.Min > 0:
			value, limits = short(f.Default), "at least "+short(f.Min)+" "
		}
		if slices.Contains([]core.Option{"Lease", "Poll", "ClockSkew"}, f.Name) {
			value = "see above" // TestTableOfDefaults checks these for each backend.
		}
		table += fmt.Sprintf("| `%s` | `%s` | %s | %s| %s |\n", f.Name.Param(), string(f.Name), value, limits, f.Description)
	}
	require.Contains(t, pages(t)[filepath.Join(root, "docs", "backends.md")], table)
}
