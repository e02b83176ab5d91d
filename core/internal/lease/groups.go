package lease

import "time"

// maxBatches limits the calls of one group that are in flight and not yet overdue.
//
// If a lease is due while there are that many, it waits until one of them ends or is overdue, and is then
// sent together with all other waiting leases: a batch may have any size. A call is overdue after
// a quarter of the lease duration. So a renewal is sent, at the latest, when a third and a quarter of
// the duration have passed, and leases that wait cost a silent server maxBatches calls in each quarter.
//
// That is too late for a call of Config.RenewEach, whose reply may take much longer. And a lease that several
// holds share can be older than a third when it is added. So if only half of a lease is left, and no attempt has
// been made for it, it gets a further call, which takes all waiting leases along. Such a call follows the
// group's previous one by at least a fiftieth of the duration, so that many old leases cannot flood the server.
const maxBatches = 4

// smallBatch is the size up to which a batch takes leases early. Beyond it, the renewals of many
// leases stay spread over time, which a server that needs a request for each lease depends on.
const smallBatch = 64

// A groupKey says which leases may be renewed in one batch. Each server has its own key, so
// that an unresponsive server neither delays the replies of another server nor uses up its
// batches. Short leases, of at most half of the duration, are grants that still need
// confirmation. They have their own batches, because a renewal of other leases that gets no
// reply may take too long for them. So do leases with another duration.
type groupKey struct {
	server   any
	duration time.Duration
	short    bool
}

// A group has the batches of one key, and exists while one of them counts towards maxBatches.
type group struct {
	key      groupKey
	batches  int       // in flight, and not overdue
	filling  *batch    // the batch that collect is filling
	lastCall time.Time // when the latest batch began
	waiting  []*Entry  // are due, and wait until one of the batches ends
}
