//go:build unix

package upgradetest

// A difference is a test of the last release that fails on today's code, on purpose.
type difference struct {
	test   string // its full name, with that of the subtest
	output string // a part of what it prints, so that another failure of that test is not excused
	reason string // why a program that was written for the release keeps working
}

// differences returns the expected differences, by the folder of the package. A new release empties the list.
func differences() map[string][]difference { return nil }

// A changedRow is one row of a released table test that no longer holds. The other rows must still pass.
type changedRow struct {
	file   string
	text   string // a part of the row's line
	reason string
}

// changedRows returns the rows that are removed before the tests run. An input that was refused and now works
// would connect to a host that no test has set up. A new release empties the list.
func changedRows() []changedRow { return nil }
