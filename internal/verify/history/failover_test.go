package history

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCheckFailovers(t *testing.T) {
	hold := func(actor, exporter uint64, from, to int64) []Op {
		grant := Op{Actor: actor, From: exporter, Call: from, Return: from, Outcome: OK}
		if exporter != 0 {
			grant.Action = Import
		}
		return []Op{grant, {Actor: actor, Action: Lost, Call: to, Return: to}}
	}
	fixed := func(actor uint64, called, returned int64) []Op {
		return []Op{{Actor: actor, Action: Try, Call: called, Return: returned, Until: called + 100, Outcome: OK}}
	}
	for name, c := range map[string]struct {
		ops  [][]Op
		want string // in the error; "": the history is legal
	}{
		"one after the other":        {[][]Op{hold(1, 0, 10, 20), hold(2, 0, 21, 30)}, ""},
		"a nanosecond of overlap":    {[][]Op{hold(1, 0, 10, 20), hold(2, 0, 19, 30)}, "none of these can be next"},
		"an import":                  {[][]Op{hold(1, 0, 10, 20), hold(2, 1, 21, 30)}, ""},
		"an import of nothing":       {[][]Op{hold(2, 1, 21, 30)}, "not exported"},
		"a second import":            {[][]Op{hold(1, 0, 10, 20), hold(2, 1, 21, 30), hold(3, 1, 31, 40)}, "another hold came after"},
		"a hold within a fixed time": {[][]Op{fixed(1, 10, 11), hold(2, 0, 21, 30)}, ""},
		"a fixed time that waited":   {[][]Op{fixed(1, 10, 120), fixed(2, 20, 21)}, ""},
		"two fixed times":            {[][]Op{fixed(1, 10, 11), fixed(2, 20, 109)}, "within the fixed time"},
	} {
		t.Run(name, func(t *testing.T) {
			err := CheckFailovers(Object{Kind: Lock}, slices.Concat(c.ops...), time.Minute)
			if c.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.want)
			}
		})
	}
}
