package driver

import (
	"fmt"
	"testing"
	"time"
)

// To detect a failover, clients store a text on the server, the marker. Different releases share its format: a version,
// a random ID, the time in µs since which the server is the primary, and the quoted identity of the server. A reader
// ignores any fields that a later release appends.
func TestTheFormatOfTheMarker(t *testing.T) {
	const (
		text         = `1 abc 1700000000000000 "a b"`
		primarySince = 1700000000000000     // as in text
		server       = "a b"                // as in text; the space needs the quotes
		age          = 7 * time.Microsecond // arbitrary
	)
	now := time.UnixMicro(primarySince).Add(age)
	readFromServer := Sighting{Server: server, Marker: text + " later fields", Now: now}

	m, valid := markerFor(readFromServer)
	wantSame(t, "the stored marker is valid", valid, true)
	wantSame(t, "the marker as text", m.String(), text)
	wantSame(t, "the age of the marker", m.age(now), age)
}

// PostgreSQL can restart within one process. Its marker then names both the process and the server. An older release
// knows only the process, and so does a client from which the server hides such restarts. All must agree on the epoch.
func TestTheMarkerOfAServerThatRestartsWithinItsProcess(t *testing.T) {
	const (
		short = `1 abc 5 "p"`
		long  = `1 abc 5 "p" "p 1"`
	)
	now := time.UnixMicro(9)
	for name, c := range map[string]struct {
		seen       Sighting
		wantStored bool
		wantText   string // or "" for a new epoch that begins now
	}{
		"the same server":                {Sighting{Process: "p", Server: "p 1", Marker: long}, true, long},
		"later fields":                   {Sighting{Process: "p", Server: "p 1", Marker: long + " more"}, true, long},
		"a restart within the process":   {Sighting{Process: "p", Server: "p 2", Marker: long}, false, ""},
		"another process":                {Sighting{Process: "q", Server: "q 1", Marker: long}, false, ""},
		"written by an older release":    {Sighting{Process: "p", Server: "p 1", Marker: short}, false, long},
		"the same, of another process":   {Sighting{Process: "q", Server: "q 1", Marker: short}, false, ""},
		"read with only the process":     {Sighting{Server: "p", Marker: long}, true, short},
		"the same, with another process": {Sighting{Server: "q", Marker: long}, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c.seen.Now = now
			m, stored := markerFor(c.seen)
			wantSame(t, "the marker counts as stored", stored, c.wantStored)
			if c.wantText != "" {
				wantSame(t, "the marker", m.String(), c.wantText)
				return
			}
			wantSame(t, "the epoch is new", m.epoch != "abc", true)
			wantSame(t, "the age of the marker", m.age(now), 0)
		})
	}
}

// To detect a failover, clients store a marker on the server, which says since when that server is the primary. A marker
// whose time is up to maxMarkerLead (1 s) ahead of the server's clock is valid. One that is further ahead, as after the
// clock was set back, must be written anew.
func TestAMarkerMayBeALittleAhead(t *testing.T) {
	now := time.UnixMicro(1700000000000000) // any whole microsecond, the unit of a marker
	for lead, wantValid := range map[time.Duration]bool{maxMarkerLead: true, maxMarkerLead + time.Microsecond: false} {
		ahead := marker{epoch: "any-id", since: now.Add(lead).UnixMicro(), server: "a"}
		_, valid := markerFor(Sighting{Server: "a", Marker: ahead.String(), Now: now})
		wantSame(t, fmt.Sprint("valid with a lead of ", lead), valid, wantValid)
	}
}

// Whatever text a server has stored as its failover marker, markerFor accepts it, completes one that names only
// the server's process, or returns a replacement with the present time. Once the result is written, the next read
// accepts it unchanged.
func FuzzMarker(f *testing.F) {
	for _, text := range []string{"", "1", `1 x 5 "a"`, `1 x 5 "b"`, `2 x 5 "a"`, `1 x 9223372036854775807 "a"`, "\xff"} {
		f.Add("", "a", text)
		f.Add("a", "a 1", text)
		f.Add("a", "a 1", text+` "a 1"`)
	}
	f.Fuzz(func(t *testing.T, process, server, text string) {
		now := time.UnixMicro(1700000000000000)
		m, valid := markerFor(Sighting{Process: process, Server: server, Marker: text, Now: now})
		ofOlderRelease := marker{epoch: m.epoch, since: m.since, server: process}
		completed := process != "" && parseMarker(Sighting{Process: process, Marker: text}) == ofOlderRelease
		if !valid && !completed {
			wantSame(t, "the age of the replacement", m.age(now), 0)
		}

		again, valid := markerFor(Sighting{Process: process, Server: server, Marker: m.String(), Now: now})
		wantSame(t, "valid after the write", valid, true)
		wantSame(t, "the marker after the write", again, m)
	})
}
