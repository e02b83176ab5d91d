package sqldb

import "testing"

// mysqlServer describes a server of MySQL by its UUID, and by the GTIDs that it has applied, such as "a:1-9" for
// the transactions 1 to 9 of the server a.
func mysqlServer(uuid, appliedGTIDs string) history {
	return history{name: uuid, applied: appliedGTIDs, hasGTIDs: true}
}

// mariaDBServer describes a server of MariaDB by its ID, and by the ID of the server whose transactions it has replicated, if any.
func mariaDBServer(id, replicatedFrom string) history {
	h := history{name: "-" + id + "-", hasGTIDs: true}
	if replicatedFrom != "" {
		h.applied = "0-" + replicatedFrom + "-9" // A GTID consists of a domain, a server's ID and a sequence number.
	}
	return h
}

// movesTo reports whether a provider leaves its current primary when its address leads to the found one.
func movesTo(current, found history) bool {
	return found.mayHavePredecessor(MySQL) && found.succeeds(MySQL, current)
}

// The provider's address leads to another primary, which has replicated the transactions of the current one. That is a promoted
// replica, so the provider moves there.
func TestWhichPrimaryOfMySQLIsFollowed(t *testing.T) {
	t.Run("MariaDB", func(t *testing.T) {
		current := mariaDBServer("1", "")
		found := mariaDBServer("2", "1") // It has replicated from the server 1.
		if !movesTo(current, found) {
			t.Error("the provider stays, want it to move")
		}
	})
	t.Run("MySQL", func(t *testing.T) {
		current := mysqlServer("a", "a:1-9")
		found := mysqlServer("b", "a:1-8,\nb:1") // It has 8 transactions of the server a, and one of its own.
		if !movesTo(current, found) {
			t.Error("the provider stays, want it to move")
		}
	})
}

// A promotion may erase a server's record of the transactions that it has replicated (its GTIDs). So when the provider's
// address leads to another primary that has no transaction of any other server, the provider moves there.
func TestAPrimaryWithErasedGTIDsIsFollowed(t *testing.T) {
	t.Run("MariaDB", func(t *testing.T) {
		current := mariaDBServer("1", "")
		found := mariaDBServer("2", "") // It has replicated from no server.
		if !movesTo(current, found) {
			t.Error("the provider stays, want it to move")
		}
	})
	t.Run("MySQL", func(t *testing.T) {
		current := mysqlServer("a", "a:1-9")
		found := mysqlServer("b", "b:1") // It has only one transaction, its own.
		if !movesTo(current, found) {
			t.Error("the provider stays, want it to move")
		}
	})
}

// MySQL without GTIDs keeps no evidence of which server has replaced which. So the provider moves to any other primary
// that its address leads to.
func TestAnyPrimaryWithoutGTIDsIsFollowed(t *testing.T) {
	current := history{name: "a", hasGTIDs: false}
	found := history{name: "b", hasGTIDs: false}
	if !movesTo(current, found) {
		t.Error("the provider stays, want it to move")
	}
}

// The provider's address leads to a server from which the current primary has replicated. That is a former primary, so the provider stays.
func TestAFormerPrimaryIsNotFollowed(t *testing.T) {
	t.Run("MariaDB", func(t *testing.T) {
		current := mariaDBServer("2", "1") // It has replicated from the server 1.
		found := mariaDBServer("1", "")
		if movesTo(current, found) {
			t.Error("the provider moves, want it to stay")
		}
	})
	t.Run("MySQL", func(t *testing.T) {
		current := mysqlServer("b", "a:1-8,\nb:1") // It has 8 transactions of the server a, and one of its own.
		found := mysqlServer("a", "a:1-9")
		if movesTo(current, found) {
			t.Error("the provider moves, want it to stay")
		}
	})
}

// The provider's address leads to a server that has not taken over from the current primary, so the provider stays.
func TestAServerThatReplacedNoPrimaryIsNotFollowed(t *testing.T) {
	t.Run("the same server", func(t *testing.T) {
		current := mariaDBServer("1", "")
		found := current
		if movesTo(current, found) {
			t.Error("the provider moves, want it to stay")
		}
	})
	t.Run("the replica of a third server", func(t *testing.T) {
		current := mariaDBServer("1", "")
		found := mariaDBServer("2", "3") // It has replicated from the server 3.
		if movesTo(current, found) {
			t.Error("the provider moves, want it to stay")
		}
	})
	t.Run("another node of a Galera cluster, where all are primaries", func(t *testing.T) {
		current := history{name: "-1-", hasGTIDs: true, galera: true}
		found := history{name: "-2-", hasGTIDs: true, galera: true}
		if movesTo(current, found) {
			t.Error("the provider moves, want it to stay")
		}
	})
	t.Run("another member of a replication group", func(t *testing.T) {
		current := mysqlServer("a", "g:1-9") // Its transactions 1 to 9 bear the name of the group, g.
		found := mysqlServer("b", "g:1-9")
		if movesTo(current, found) {
			t.Error("the provider moves, want it to stay")
		}
	})
}
