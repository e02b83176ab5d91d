package sqldb

import (
	"strings"
	"testing"
)

// A proxy of MySQL may answer a query from its cache if it has seen the same text, and an old row gives wrong results. So each read
// gets a random comment. Proxies send a read that ends in FOR UPDATE to the primary, so the comment must not change that ending.
func TestNoTwoReadsOnMySQLHaveOneText(t *testing.T) {
	plain := MySQL.statements("locks", "")
	galera := MySQL.statements("locks", "")
	galera.adaptToGalera()
	reads := []string{
		plain.read, plain.lock, plain.list, plain.scan, plain.readMany(2), // the queries of the table "locks"
		galera.read,                                          // the variant for a Galera cluster
		mysqlIdentity, mysqlVariables([]string{"read_only"}), // the queries about the server itself
	}
	for _, read := range reads {
		first, _ := MySQL.prepare(read, nil)
		second, _ := MySQL.prepare(read, nil)
		if first == second {
			t.Errorf("sent twice with the same text: %s", first)
		}
		if strings.HasSuffix(first, "FOR UPDATE") != strings.HasSuffix(read, "FOR UPDATE") {
			t.Errorf("%s is sent with another ending: %s", read, first)
		}
	}
}
