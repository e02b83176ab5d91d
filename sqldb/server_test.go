package sqldb

import "testing"

// The provider's address now leads to another primary of MySQL or MariaDB. The provider must move there only if that server may
// have replaced its current one. The evidence is in the GTIDs, the IDs of the transactions that a server has applied. Each names
// the server that wrote it: 0-1-9 of MariaDB names the server "-1-", and a:1-9 of MySQL names "a".
//
// The provider moves if the found server has GTIDs of the current one, or keeps none. It also moves if the found server names
// no other server, because a promotion may erase GTIDs, unless that is a node of Galera or the current server has replicated from it.
func TestWhichPrimaryOfMySQLIsFollowed(t *testing.T) {
	server := func(name, appliedGTIDs string) history {
		return history{name: name, applied: appliedGTIDs, hasGTIDs: true}
	}
	galeraNode := func(name string) history { return history{name: name, hasGTIDs: true, galera: true} }
	for name, c := range map[string]struct {
		current, found history
		moves          bool
	}{
		"MariaDB, the same server":                {current: server("-1-", ""), found: server("-1-", ""), moves: false},
		"MariaDB, a promoted replica":             {current: server("-1-", ""), found: server("-2-", "0-1-9"), moves: true},
		"MariaDB, promoted, and its GTIDs erased": {current: server("-1-", ""), found: server("-2-", ""), moves: true},
		"MariaDB, a former primary":               {current: server("-2-", "0-1-9"), found: server("-1-", ""), moves: false},
		"MariaDB, the replica of a third server":  {current: server("-1-", ""), found: server("-2-", "0-3-9"), moves: false},
		"Galera, another node of the cluster":     {current: galeraNode("-1-"), found: galeraNode("-2-"), moves: false},
		"MySQL, a promoted replica":               {current: server("a", "a:1-9"), found: server("b", "a:1-8,\nb:1"), moves: true},
		"MySQL, promoted, and its GTIDs erased":   {current: server("a", "a:1-9"), found: server("b", "b:1"), moves: true},
		"MySQL, a former primary":                 {current: server("b", "a:1-8,\nb:1"), found: server("a", "a:1-9"), moves: false},
		"MySQL, another member of the group g":    {current: server("a", "g:1-9"), found: server("b", "g:1-9"), moves: false},
		"MySQL without GTIDs, any other server":   {current: history{name: "a"}, found: history{name: "b"}, moves: true},
	} {
		if moves := c.found.mayHavePredecessor(MySQL) && c.found.succeeds(MySQL, c.current); moves != c.moves {
			t.Errorf("%s: the provider moves: %v, want %v", name, moves, c.moves)
		}
	}
}
