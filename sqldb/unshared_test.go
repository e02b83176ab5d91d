package sqldb

import (
	"strings"
	"testing"
)

func TestNoTwoReadsOnMySQLHaveOneText(t *testing.T) {
	s := MySQL.statements("t", "")
	galera := MySQL.statements("t", "")
	galera.adaptToGalera()
	for _, text := range []string{s.read, s.lock, s.list, s.scan, s.readMany(2), galera.read, mysqlIdentity, mysqlVariables([]string{"read_only"})} {
		first, _ := MySQL.prepare(text, nil)
		second, _ := MySQL.prepare(text, nil)
		if first == second || strings.HasSuffix(first, "FOR UPDATE") != strings.HasSuffix(text, "FOR UPDATE") {
			t.Errorf("%s is sent as %s", text, first)
		}
	}
}
