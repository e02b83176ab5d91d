package record

import (
	"math"
	"time"
)

// An ElasticPool is a Pool that opens a connection for each concurrent request, and closes those that stay idle. The
// provider keeps few requests in flight, so that a brief burst opens no connections, and allows more only while
// requests keep waiting. Renewals never wait for that.
type ElasticPool interface {
	Pool

	// UsualConns returns how many connections a light load may use, including one for renewals. It is constant, and
	// at least 2. 0 means that the pool is not elastic.
	UsualConns() int
}

const (
	// The limit grows by one when requests have waited for growAfter, beyond 1/toleratedShare of the time.
	growAfter      = 100 * time.Millisecond
	toleratedShare = 5

	// shrinkAfter is the time without growth after which the limit shrinks by one.
	shrinkAfter = 2 * time.Second
)

// leastInFlight returns the limit of a light load. A burst to a distant store may have one request in flight
// for each 5 ms of a round trip, and Close has no time to wait for growth.
func (p *backend) leastInFlight(usualConns int) int {
	if p.engine.Context().Err() != nil {
		return math.MaxInt
	}
	return max(usualConns-1, int(p.clock.roundTrip()/(5*time.Millisecond)))
}

// An elasticLimit is the number of changes that may be in flight on an [ElasticPool].
//
// It grows by at most one for each update. So a server that stalls for a moment does not get all connections
// of all its clients, which would not help it.
type elasticLimit struct {
	least   func() int    // returns the limit of a light load; nil if the pool is not elastic
	current int           // the limit, if that has grown beyond least
	waited  time.Duration // since the last growth, less the tolerated share of that time
	updated time.Time     // when waited was computed
	changed time.Time     // when current last grew or shrank, or would have grown but for its maximum
}

// update returns how many requests may be in flight now, up to most. The limit grows while requests keep waiting
// for admission, and slowly shrinks otherwise. queued says whether requests have waited since the last update.
func (e *elasticLimit) update(now time.Time, queued bool, most int) int {
	if e.least == nil { // The pool is not elastic.
		return most
	}
	least := min(e.least(), most)
	elapsed := now.Sub(e.updated)
	e.updated = now
	// e.waited is a leaky bucket: it fills while requests wait, and always drains at 1/toleratedShare of that rate.
	// So occasional bursts never add up to growAfter.
	if queued {
		e.waited += elapsed
	}
	e.waited = max(e.waited-elapsed/toleratedShare, 0)

	shrinkBy := int64(now.Sub(e.changed) / shrinkAfter) // one request for each shrinkAfter without a change
	if e.waited >= growAfter {
		e.current = max(e.current, least) + 1
		e.waited = 0
		e.changed = now
	} else if shrinkBy > 0 {
		e.current -= int(min(shrinkBy, int64(most)))
		e.changed = now
	}
	e.current = min(max(e.current, 0), most)
	return max(e.current, least)
}
