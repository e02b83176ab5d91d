// Package haproxytest runs the configurations in docs/haproxy before a real Patroni cluster, real sentinels and MariaDB.
// Clients compete for locks through each failure, and package history checks what they saw.
//
// With -v, the tests log the overlaps and the longest time without a holder, for each event and setting.
package haproxytest
