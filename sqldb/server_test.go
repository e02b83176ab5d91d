package sqldb

import "testing"

func TestWhichPrimaryOfMySQLIsFollowed(t *testing.T) {
	server := func(name, applied string) history { return history{name: name, applied: applied, hasGTIDs: true} }
	node := func(name string) history { return history{name: name, hasGTIDs: true, galera: true} }
	for name, c := range map[string]struct {
		old, primary history
		follows      bool
	}{
		"MariaDB, the same server":       {server("-1-", ""), server("-1-", ""), false},
		"MariaDB, promoted":              {server("-1-", ""), server("-2-", "0-1-9"), true},
		"MariaDB, promoted and emptied":  {server("-1-", ""), server("-2-", ""), true},
		"MariaDB, a former primary":      {server("-2-", "0-1-9"), server("-1-", ""), false},
		"MariaDB, successor of another":  {server("-1-", ""), server("-2-", "0-3-9"), false},
		"Galera, another node":           {node("-1-"), node("-2-"), false},
		"MySQL, promoted":                {server("a", "a:1-9"), server("b", "a:1-8,\nb:1"), true},
		"MySQL, promoted and reset":      {server("a", "a:1-9"), server("b", "b:1"), true},
		"MySQL, a former primary":        {server("b", "a:1-8,\nb:1"), server("a", "a:1-9"), false},
		"MySQL, another member of group": {server("a", "g:1-9"), server("b", "g:1-9"), false},
		"MySQL without GTIDs":            {history{name: "a"}, history{name: "b"}, true},
	} {
		if got := c.primary.mayHavePredecessor(MySQL) && c.primary.succeeds(MySQL, c.old); got != c.follows {
			t.Errorf("%s: follows is %v", name, got)
		}
	}
}
