package driver

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"
)

// A marker is what a server stores for a [Failover]. Its text has four fields, and a reader ignores any more:
//
//	1 EPOCH SINCE "SERVER"
type marker struct {
	epoch  string // random, and so different for each marker
	since  int64  // the server's time at which a client had found it as the primary, in µs since 1970
	server string // Sighting.Server, quoted as in Go
}

const markerFormat = "1 %s %d %q"

func (m marker) String() string { return fmt.Sprintf(markerFormat, m.epoch, m.since, m.server) }

// maxMarkerLead is how far a marker may be ahead of its server's clock before it is dated anew.
const maxMarkerLead = time.Second

// markerFor returns the marker that a server must have, and whether the server has it.
//
// A marker from the future, after the clock was set back, would make every new process wait for a whole pause.
// It gets the present time, which is later than its real beginning, and keeps its epoch.
func markerFor(s Sighting) (m marker, stored bool) {
	_, err := fmt.Sscanf(s.Marker, markerFormat, &m.epoch, &m.since, &m.server)
	now := s.Now.UnixMicro()
	switch {
	case err != nil, m.server != s.Server:
		return marker{epoch: strings.ToLower(rand.Text()[:16]), since: now, server: s.Server}, false
	case m.since > now+maxMarkerLead.Microseconds():
		m.since = now
		return m, false
	}
	return m, true
}

// age returns how old the marker is at a time of its server.
func (m marker) age(now time.Time) time.Duration { return max(now.Sub(time.UnixMicro(m.since)), 0) }
