package core

import "time"

// groupTimes are the times of a PartitionGroup that depend on each other. Exclusion depends on none of them.
type groupTimes struct {
	rosterInterval time.Duration // between two reads of the roster
	offerLifetime  time.Duration // for how long an offer stays in the roster at least
	requestTimeout time.Duration // limits a request, or all steps of a write to the roster
	reportTimeout  time.Duration // limits a write of the report, which delays the start of partitions
	leaveTimeout   time.Duration // limits the last write of a member

	watchInterval     time.Duration // between two checks of the next member, without heartbeats
	heartbeatInterval time.Duration // between two reads of its heartbeat
	maxSilence        time.Duration // two such reads
	sampleInterval    time.Duration // between two tries of a random partition

	// A new member waits for others that start with it: for joinDelay after the last of them, up to maxJoinDelay.
	joinDelay, maxJoinDelay time.Duration

	// These leave a free partition to the members that lack one, which must first read the roster.
	checkDelay    time.Duration // from an offer to the first check
	recheckDelay  time.Duration // from a check to the next
	takeBackDelay time.Duration // from the member's own release to its check, and from an offer to the last check
	failedDelay   time.Duration // from the release of a failed partition to any try; others need two checks
}

// newGroupTimes returns the times for a backend with that driver.Config.WriteInterval. They are multiples of a
// second, unless the three writes of a change of the roster would take most of that.
func newGroupTimes(writeInterval time.Duration) groupTimes {
	unit := max(time.Second, 6*writeInterval)
	return groupTimes{
		rosterInterval: unit,
		offerLifetime:  unit * 3,
		requestTimeout: unit * 5,
		reportTimeout:  unit * 2,
		leaveTimeout:   unit * 3,

		watchInterval:     unit * 2,
		heartbeatInterval: unit,
		maxSilence:        unit * 19 / 10,
		sampleInterval:    unit * 5,

		joinDelay:    unit * 3 / 2,
		maxJoinDelay: unit * 5 / 2,

		checkDelay:    unit * 3 / 2,
		recheckDelay:  unit * 2,
		takeBackDelay: unit * 7 / 2,
		failedDelay:   unit * 6,
	}
}
