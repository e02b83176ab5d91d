package release

// Commits returns the commits that count as released, newest first. Today's code must have their API, which
// apidiff checks, and share locks with their processes, which upgradetest checks.
func Commits() []string {
	return []string{LastWithOlderDrivers, FirstWithGroupAlert, FirstWithClouds, LastWithoutSkip, FirstWithCrowds, FirstWithHistories, FirstWithRunRecords, FirstWithValues, First}
}

// Last returns the newest of [Commits].
func Last() string { return Commits()[0] }

// The released commits, named for the tests that need a particular one.
const (
	LastWithOlderDrivers = "189dc74b" // It does not work with pgx 5.13 or go-redis 9.24.
	FirstWithGroupAlert  = "205c77fe" // Members of a partition group count their running and failing partitions.
	FirstWithClouds      = "f154effc" // It fixed the formats of partition groups, buckets and DynamoDB.
	LastWithoutSkip      = "ac76b2be" // It lacks Job.Skip.
	FirstWithCrowds      = "7feca9d2" // Processes that compete for one record pause together.
	FirstWithHistories   = "64b592ca" // It fixed the format of a job's history.
	FirstWithRunRecords  = "d5e88f1c" // It fixed the formats of run records, of the list of jobs, and of etcd, Kubernetes and MongoDB.
	FirstWithValues      = "3de9e7b"  // It fixed the formats of values, of records in tables, and of exported holds.
	First                = "95781c4"
)
