package driver

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"
)

// A marker is what a server stores for a [Failover]. Its text has four or five fields, and a reader ignores any more:
//
//	1 EPOCH SINCE "SERVER"
//	1 EPOCH SINCE "PROCESS" "SERVER"
//
// The second form is for a [Sighting] that has a Process. Older releases know only four fields, and take the
// process for the server. So they accept both forms, and write the first.
type marker struct {
	epoch   string // random, and so different for each marker
	since   int64  // the server's time at which a client had found it as the primary, in µs since 1970
	server  string // Sighting.Server, quoted as in Go
	process string // Sighting.Process, quoted likewise; or ""
}

const (
	shortMarkerFormat = "1 %s %d %q"
	longMarkerFormat  = shortMarkerFormat + " %q"
)

func (m marker) String() string {
	if m.process == "" {
		return fmt.Sprintf(shortMarkerFormat, m.epoch, m.since, m.server)
	}
	return fmt.Sprintf(longMarkerFormat, m.epoch, m.since, m.process, m.server)
}

// parseMarker returns the marker that the server of s has stored, or a zero one if the text is no marker. A
// client that cannot tell the process from the server reads four fields, as an older release does.
func parseMarker(s Sighting) (m marker) {
	if s.Process != "" {
		if _, err := fmt.Sscanf(s.Marker, longMarkerFormat, &m.epoch, &m.since, &m.process, &m.server); err == nil {
			return m
		}
	}
	m = marker{}
	if _, err := fmt.Sscanf(s.Marker, shortMarkerFormat, &m.epoch, &m.since, &m.server); err != nil {
		return marker{}
	}
	return m
}

// maxMarkerLead is how far a marker may be ahead of its server's clock before it is dated anew.
const maxMarkerLead = time.Second

// markerFor returns the marker that a server must have, and whether the server has it.
//
// A marker that names only the process is completed. It keeps its epoch and its time, so an upgrade ends no
// hold and begins no pause. It does not count as stored, so no hold begins before a later crash would show.
//
// A marker from the future, after the clock was set back, would make every new process wait for a whole pause.
// It gets the present time, which is later than its real beginning, and keeps its epoch.
func markerFor(s Sighting) (m marker, stored bool) {
	found := parseMarker(s)
	now := s.Now.UnixMicro()
	m = marker{epoch: found.epoch, since: found.since, server: s.Server, process: s.Process}
	namesOnlyProcess := s.Process != "" && found.process == "" && found.server == s.Process
	namesServer := found.process == s.Process && found.server == s.Server
	switch {
	case found.epoch == "", !namesServer && !namesOnlyProcess:
		m.epoch = strings.ToLower(rand.Text()[:16])
		m.since = now
	case m.since > now+maxMarkerLead.Microseconds():
		m.since = now
	}
	return m, m == found
}

// age returns how old the marker is at a time of its server.
func (m marker) age(now time.Time) time.Duration { return max(now.Sub(time.UnixMicro(m.since)), 0) }
