package sqldb

import (
	"strings"
	"testing"
)

// The driver gets its own connection string back, whatever the password is.
func FuzzConnectionStringOfMySQL(f *testing.F) {
	for _, seed := range []string{"", "plain", "p@ss/w?r#d:%41+ ", "/a@tcp(b)/c"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, password string) {
		if strings.HasPrefix(password, "//") || strings.Contains(password, "\n") {
			return // The first is a URL.
		}
		for _, address := range []string{"tcp(db:1)", "unix(/run/my.sock)"} {
			dsn := "mysql:" + password + "@" + address + "/app?parseTime=true"
			u, err := MySQLScheme().ParseURL(dsn)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := mysqlDSN(u); got != dsn {
				t.Errorf("%q becomes %q, %v", dsn, got, err)
			}
		}
	})
}

// A connection string of the MySQL driver has the form user:password@network(address)/database. The provider takes it apart
// and builds it anew, and the result must lead to the same server.
func TestAddressesOfMySQL(t *testing.T) {
	for address, want := range map[string]string{
		// What is left out gets the driver's default.
		"":       "tcp(127.0.0.1:3306)",
		"tcp":    "tcp(127.0.0.1:3306)",
		"tcp()":  "tcp(127.0.0.1:3306)",
		"unix":   "unix(/tmp/mysql.sock)",
		"(db:1)": "tcp(db:1)",

		// The networks tcp4 and tcp6 become tcp.
		"tcp4(db:1)":    "tcp(db:1)",
		"tcp6([::1]:1)": "tcp([::1]:1)",

		// A port without a host is kept.
		"tcp(:1)": "tcp(:1)",
	} {
		got, err := dsnOf(t, "me:secret@"+address+"/app")
		if got != "me:secret@"+want+"/app?" {
			t.Errorf("%s becomes %q, %v; want the address %s", address, got, err, want)
		}
	}
}
