package sqldb

import (
	"errors"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// dsnOf returns the connection string that the MySQL driver gets for a URL.
func dsnOf(t *testing.T, raw string) (string, error) {
	t.Helper()
	u, err := MySQLScheme().ParseURL(raw)
	if err != nil {
		t.Fatalf("%s: %v", raw, err)
	}
	return mysqlDSN(u)
}

// A mysql: URL becomes a connection string of the driver, user:password@network(address)/database?parameters.
func TestMySQLURLForTheDriver(t *testing.T) {
	for raw, want := range map[string]string{
		// The port is 3306 by default.
		"mysql://host/app":      "tcp(host:3306)/app?",
		"mariadb://u@[::1]/app": "u:@tcp([::1]:3306)/app?",

		// The driver takes the password without escapes, but the database with them.
		"mysql://u:p%40s%2Fs%3F%3A@[::1]:33/my%2Fdb": "u:p@s/s?:@tcp([::1]:33)/my%2Fdb?",

		// The driver's own syntax may follow the scheme.
		"mysql://u:p/?#@w@tcp(h:1)/app?parseTime=true": "u:p/?#@w@tcp(h:1)/app?parseTime=true",
		"mysql://u@unix(/run/my.sock)/app":             "u:@unix(/run/my.sock)/app?",

		// Other clients name a socket as the host, or in a parameter.
		"mysql://u@%2Frun%2Fmy.sock/app":                  "u:@unix(/run/my.sock)/app?",
		"mysql://u@localhost/app?socket=/run/my.sock":     "u:@unix(/run/my.sock)/app?",
		"mysql+pymysql://u@/app?unix_socket=/run/my.sock": "u:@unix(/run/my.sock)/app?",

		// Other parameters are passed on, sorted by name, and with their commas unescaped.
		"mysql://h/app?charset=utf8mb4,utf8":            "tcp(h:3306)/app?charset=utf8mb4,utf8",
		"mysql://h/app?allowNativePasswords=true&a_b=1": "tcp(h:3306)/app?a_b=1&allowNativePasswords=true",
	} {
		if got, err := dsnOf(t, raw); got != want || err != nil {
			t.Errorf("%s becomes %q, %v; want %q", raw, got, err, want)
		}
	}
}

// The TLS parameters of other MySQL clients become the driver's parameter tls. Parameters that contradict each other, or that the
// driver cannot take, are refused. None is dropped, because that could turn TLS off.
func TestMySQLTLSParameters(t *testing.T) {
	const refused = "" // Any other expected value is that of the parameter tls.
	for query, want := range map[string]string{
		// The modes of MySQL's own clients, in various spellings. Only "true" verifies the certificate.
		"ssl-mode=DISABLED":        "false",
		"ssl-mode=PREFERRED":       "preferred",
		"ssl-mode=REQUIRED":        "skip-verify",
		"sslMode=VERIFY_CA":        "true",
		"ssl_mode=verify_identity": "true",

		// The parameters of other clients.
		"sslmode=require":                 "skip-verify",
		"sslaccept=strict":                "true",
		"sslaccept=accept_invalid_certs":  "skip-verify",
		`ssl={"rejectUnauthorized":true}`: "true",
		"useSSL=true&requireSSL=true":     "true",

		// Of two parameters that require TLS, the one that verifies the certificate counts.
		"ssl-mode=REQUIRED&sslaccept=strict": "true",
		"ssl-mode=REQUIRED&tls=true":         "true",

		// The driver's own parameter is kept.
		"tls=custom": "custom",

		// Contradictions.
		"ssl-mode=REQUIRED&tls=false":     refused,
		"ssl-mode=DISABLED&tls=true":      refused,
		"ssl-mode=REQUIRED&tls=preferred": refused,

		// An unknown mode, and certificate files, for which the driver has no parameter.
		"ssl-mode=maybe":                   refused,
		"ssl-ca=/ca.pem":                   refused,
		"sslcert=/ca.pem&sslaccept=strict": refused,
	} {
		got, err := dsnOf(t, "mysql://h/app?"+query)
		_, params, _ := strings.Cut(got, "?")
		switch {
		case want == refused && !errors.Is(err, core.ErrInvalid):
			t.Errorf("%s becomes %q, %v; want ErrInvalid", query, got, err)
		case want != refused && params != "tls="+want:
			t.Errorf("%s becomes %q, %v; want tls=%s", query, got, err, want)
		}
	}
}
