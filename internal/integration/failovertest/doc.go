// Package failovertest moves an address between real primaries and their replicas. It tests that the option
// failover keeps one holder, and that a provider without the option follows its address.
//
// The same DISTLOCK_TEST_NIGHTLY repeats the choices of a nightly run, though not its timing.
package failovertest
