// Package addresstest tests the option Failover on servers that do not fail: where it is refused, what Check says,
// and that everything else works with it. Package failovertest has the failovers.
package addresstest
