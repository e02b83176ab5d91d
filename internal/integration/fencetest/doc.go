// Package fencetest tests postgres.Fence and sqldb.Fence on real databases, also with holders
// whose processes are stopped. Package torture runs them under random faults.
package fencetest
