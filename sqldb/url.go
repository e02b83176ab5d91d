package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
)

// MySQLScheme returns the scheme of the URLs mysql://user:password@host/database, also spelled
// mariadb: and mysql+driver:. The program must import github.com/go-sql-driver/mysql.
//
// The driver's own connection string works too, and so the host may be written tcp(host:port). A Unix socket is
// unix(/path) in the place of the host, or the parameter socket or unix_socket.
//
// These parameters set the fields of [Options]: table, no_create, max_conns, failover, no_follow
// and the common ones ([option.All]). The parameters ssl-mode, sslaccept, ssl and useSSL of other clients are
// translated to the driver's tls; one that cannot be translated is an error. Any other
// parameter goes to the driver.
//
// VERIFY_IDENTITY and VERIFY_CA both verify the certificate and its name, as do sslaccept=strict,
// ssl=true and useSSL=true. REQUIRED and sslaccept=accept_invalid_certs use TLS without
// verification. Parameters that name files, such as ssl-ca, are errors: on Linux, set SSL_CERT_FILE
// instead, or call mysql.RegisterTLSConfig and add tls=NAME.
func MySQLScheme() lockurl.Scheme {
	return lockurl.Scheme{Names: []string{"mysql", "mariadb", "mysql+*", "mariadb+*"}, Parse: parseMySQLURL, FromDSN: mysqlDSNToURL, PublicUser: true}
}

// mysqlDSNToURL converts the driver's connection string user:password@tcp(host:port)/database?parameters to a URL,
// or reports false if dsn is something else, such as a URL or a file path. In a connection string the password has
// no escapes, and without an address the server is the local one.
func mysqlDSNToURL(dsn string) (string, bool) {
	_, afterColon, _ := strings.Cut(dsn, ":")
	isURL := strings.HasPrefix(afterColon, "//")
	if isURL || !strings.ContainsAny(dsn, "@(") {
		return "", false
	}
	pattern := `^(?:(?P<login>.*)@)?(?P<network>tcp[46]?|unix)?(?:\((?P<address>[^)@]*)\))?/(?P<rest>[^/]*)$`
	match := regexp.MustCompile(pattern).FindStringSubmatch(dsn)
	if match == nil {
		return "", false
	}
	login := match[1]
	network := match[2]
	address := match[3]
	databaseAndParams := match[4]
	namesServer := network != "" && address != ""
	mayBeFilePath := login == "" || strings.Contains(login, "/")
	if mayBeFilePath && !namesServer {
		return "", false
	}
	server := "tcp(" + cmp.Or(address, "127.0.0.1") + ")"
	if network == "unix" {
		server = "unix(" + cmp.Or(address, "/tmp/mysql.sock") + ")"
	}
	if login != "" {
		user, password, _ := strings.Cut(login, ":")
		login = url.UserPassword(user, password).String() + "@"
	}
	return "mysql://" + login + server + "/" + strings.ReplaceAll(databaseAndParams, "@", "%40"), true
}

// SQLiteScheme returns the scheme of the URLs sqlite:///directory/locks.db, also spelled
// sqlite3: and with four slashes. The path is always absolute. The program must import a driver
// named sqlite or sqlite3. The parameters are those of [MySQLScheme] that set [Options].
func SQLiteScheme() lockurl.Scheme {
	return lockurl.Scheme{Names: []string{"sqlite", "sqlite3"}, Parse: parseSQLiteURL}
}

// PostgresScheme adds the parameter mode=table to the scheme of package postgres. Such a URL
// keeps its locks in a table, and takes the parameters of [MySQLScheme] that set [Options].
// connect gets the URL without these, and returns a database without contacting it; the
// driver must not prepare statements behind a pooler, which may lose them. connect is called a second time
// for the checks of the address, which need another *sql.DB. The driver must limit the time to connect: a full *sql.DB
// connects without a deadline, and stays full while that hangs.
func PostgresScheme(advisory lockurl.Scheme, connect func(*lockurl.URL) (*sql.DB, error)) lockurl.Scheme {
	s := advisory
	s.Parse = func(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
		if !u.Query.Has("mode") {
			if err := refuseTableParams(u); err != nil {
				return nil, err
			}
			return advisory.Parse(u, common)
		}
		u.Query.Del("pgbouncer") // Prisma's way to ask for no prepared statements.
		return parseTableURL(u, common, PostgreSQL, connect)
	}
	return s
}

// refuseTableParams returns an error if a URL for advisory locks has a parameter that needs mode=table.
func refuseTableParams(u *lockurl.URL) error {
	for _, name := range []string{"table", "lease", "max_hold", "poll", "fifo", "retention"} {
		if u.Query.Has(name) && !u.Sensitive(name) {
			return lockurl.Invalid("parameter %s is for locks in a table; remove it, or add mode=table for all processes that share the locks", name)
		}
	}
	return nil
}

// takeParams sets the options from the parameters of u, and removes those from the URL. The others are left
// for the driver, except on SQLite, where they are errors.
func (o *Options) takeParams(u *lockurl.URL, d Dialect) error {
	if u.Query.Has("mode") && !slices.Equal(u.Query["mode"], []string{"table"}) {
		return lockurl.Invalid("parameter mode can only be table, which keeps the locks in a table")
	}
	u.Query.Del("mode")
	params := option.Of(o).Params(lockurl.Text("table", &o.Table), lockurl.Bool("no_create", &o.NoCreate))
	if d == SQLite {
		return u.Apply(params...)
	}
	params = append(params,
		lockurl.Duration("failover", &o.Failover),
		lockurl.Bool("no_follow", &o.NoFollow),
		lockurl.Int("max_conns", &o.MaxConns, 2, ownConns))
	return u.Take(params...)
}

// parseTableURL reads the options from a URL of any dialect, and returns the function that opens its provider.
// That function calls connect with the rest of the URL.
func parseTableURL(u *lockurl.URL, common lockurl.Options, d Dialect, connect func(*lockurl.URL) (*sql.DB, error)) (lockurl.Opener, error) {
	o := Options{Owner: common.Owner, Observer: common.Observer}
	if err := o.takeParams(u, d); err != nil {
		return nil, err
	}
	newDB := func() (*sql.DB, error) {
		own := *u
		own.Query = maps.Clone(u.Query) // connect takes parameters out.
		return connect(&own)
	}
	return func(ctx context.Context) (core.Provider, error) {
		var hosts []host
		if d == PostgreSQL {
			hosts = severalHosts(u, connect)
		}
		if o.Failover != 0 && hosts != nil {
			return nil, errclass.RefuseFailover("with several hosts, a process may reach only a former primary", "name one address that moves to the new primary")
		}
		p, err := open(ctx, newDB, d, o, u)
		if err != nil {
			return nil, err
		}
		p.store.hosts = hosts
		return p, nil
	}, nil
}

func parseSQLiteURL(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
	namesServer := u.User != nil || len(u.Hosts) > 0
	namesFile := strings.HasPrefix(u.Path, "/") && !strings.HasSuffix(u.Path, "/")
	if namesServer || !namesFile {
		return nil, lockurl.Invalid("a sqlite: URL names a file by its whole path: sqlite:///directory/locks.db")
	}
	// The drivers have different names for the same settings, and ignore each other's. The store itself
	// waits for a locked file; see whileBusy.
	dsn := "file:" + (&url.URL{Path: "/" + strings.TrimLeft(u.Path, "/")}).EscapedPath() +
		"?_pragma=busy_timeout(0)&_pragma=journal_mode(wal)&_busy_timeout=0&_journal_mode=WAL"
	return parseTableURL(u, common, SQLite, func(*lockurl.URL) (*sql.DB, error) {
		return openDriver(dsn, "modernc.org/sqlite", "sqlite", "sqlite3")
	})
}

func parseMySQLURL(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
	var dsn string
	open, err := parseTableURL(u, common, MySQL, func(*lockurl.URL) (*sql.DB, error) {
		return openDriver(dsn, "github.com/go-sql-driver/mysql", "mysql")
	})
	if err == nil {
		dsn, err = mysqlDSN(u)
	}
	return open, err
}

// mysqlDSN returns the driver's connection string: user:password@tcp(host:port)/database?parameters.
func mysqlDSN(u *lockurl.URL) (string, error) {
	var socket string
	if err := u.Take(lockurl.Text("socket", &socket), lockurl.Text("unix_socket", &socket)); err != nil {
		return "", err
	}
	database := strings.TrimPrefix(u.Path, "/")
	noServer := len(u.Hosts) == 0 && socket == ""
	incomplete := noServer || database == ""
	if incomplete || len(u.Hosts) > 1 || u.Relative() {
		return "", lockurl.Invalid("a mysql: URL names one host and a database: mysql://user:password@host/database")
	}
	address, err := mysqlAddress(strings.Join(u.Hosts, ""), socket)
	if err != nil {
		return "", err
	}
	if u.User != nil {
		if strings.Contains(u.User.Username(), ":") {
			return "", lockurl.Invalid(`the user has a ":", which the driver takes for the beginning of the password`)
		}
		password, _ := u.User.Password()
		address = u.User.Username() + ":" + password + "@" + address
	}
	if err := translateMySQLParams(u); err != nil {
		return "", err
	}
	// The driver does not decode the commas of a list of character sets.
	return address + "/" + url.PathEscape(database) + "?" + strings.ReplaceAll(u.Query.Encode(), "%2C", ","), nil
}

// mysqlAddress returns the server in the driver's form: tcp(host:port), or unix(path) if there is a socket or
// the host is a path.
func mysqlAddress(hostAndPort, socket string) (string, error) {
	host, port := lockurl.SplitHost(hostAndPort)
	if socket != "" && host != "" && host != "localhost" {
		return "", lockurl.Invalid("the URL names both a host and a socket")
	}
	address := "tcp(" + net.JoinHostPort(host, cmp.Or(port, "3306")) + ")"
	if socket != "" || strings.HasPrefix(host, "/") {
		address = "unix(" + cmp.Or(socket, host) + ")"
	}
	if strings.Contains(address, "@") {
		return "", lockurl.Invalid(`the path of the socket has an "@", which the driver takes for the end of the password`)
	}
	return address, nil
}

// translateMySQLParams turns the TLS parameters of other clients into the driver's, and refuses
// what the driver cannot take. The driver sends each parameter that it does not know to the
// server, as SET name = value, and the server's errors quote that statement.
func translateMySQLParams(u *lockurl.URL) error {
	for _, name := range slices.Sorted(maps.Keys(u.Query)) {
		key := strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(name)) // Clients differ in spelling.
		hasInvalidChars := strings.Trim(key, "abcdefghijklmnopqrstuvwxyz0123456789.") != "" || strings.Contains(name, "-")
		switch {
		case strings.HasPrefix(key, "ssl") || key == "usessl" || key == "requiressl":
			if err := translateMySQLTLS(u, name, key); err != nil {
				return err
			}
		case u.Sensitive(name) || key == "user":
			return lockurl.Invalid("the user and the password are no parameters here; write mysql://user:password@host/database")
		case name == "strict": // The driver panics.
			return lockurl.Invalid("the driver no longer has the parameter strict; remove it")
		case hasInvalidChars:
			return lockurl.Invalid("parameter %q is neither one of the driver nor a variable of the server", name)
		}
	}
	return nil
}

// mysqlTLSModes maps the values of another client's TLS parameter to those of the driver's parameter tls. It
// returns nil if the parameter cannot be translated. No translation is less strict than its original: the driver
// cannot verify a certificate without its name, so VERIFY_CA verifies both.
func mysqlTLSModes(key string) map[string]string {
	onOff := map[string]string{"true": "true", "1": "true", "false": "false", "0": "false"}
	return map[string]map[string]string{
		"sslmode": {
			"disabled": "false", "preferred": "preferred", "required": "skip-verify", "verify_ca": "true", "verify_identity": "true",
			"disable": "false", "prefer": "preferred", "require": "skip-verify", "verify-ca": "true", "verify-full": "true",
		},
		"sslaccept":  {"strict": "true", "accept_invalid_certs": "skip-verify"},
		"ssl":        {"true": "true", "1": "true", "false": "false", "0": "false", `{"rejectunauthorized":true}`: "true", `{"rejectunauthorized":false}`: "skip-verify"},
		"usessl":     onOff,
		"requiressl": {"true": "true"},
	}[key]
}

// translateMySQLTLS replaces another client's TLS parameter in u by the driver's parameter tls. key is the
// parameter's name in lower case, without "-" and "_".
func translateMySQLTLS(u *lockurl.URL, name, key string) error {
	modes := mysqlTLSModes(key)
	if modes == nil {
		if u.Sensitive(name) { // The error must not show the name.
			name = "for TLS"
		}
		return lockurl.Invalid("the driver cannot take the parameter %s. To trust a certificate file, name it in the environment variable SSL_CERT_FILE "+
			"and write ssl-mode=VERIFY_IDENTITY; for more, a program calls mysql.RegisterTLSConfig and writes tls=NAME", name)
	}
	var tls string
	choice := lockurl.Choice(name, &tls, modes)
	setIgnoringCase := func(value string) error { return choice.Set(strings.ToLower(value)) }
	if err := u.Take(lockurl.Param{Name: name, Set: setIgnoringCase}); err != nil {
		return err
	}
	// The URL may have a mode already. Of two that require TLS, the one that verifies the certificate counts.
	switch existing := u.Query.Get("tls"); {
	case existing == "true" && tls == "skip-verify":
		return nil
	case existing == "", existing == tls, existing == "skip-verify" && tls == "true":
		u.Query.Set("tls", tls)
		return nil
	}
	return lockurl.Invalid("parameter %s contradicts another TLS parameter of the URL", name)
}

// openDriver opens a database with the first of the named drivers that the program has.
func openDriver(dsn, module string, names ...string) (*sql.DB, error) {
	for _, name := range names {
		if slices.Contains(sql.Drivers(), name) {
			db, err := sql.Open(name, dsn)
			if err != nil {
				return nil, lockurl.Invalid("%v", err)
			}
			return db, nil
		}
	}
	return nil, lockurl.Invalid("this program has no driver for %s: URLs, because it does not import one: import _ %q", names[0], module)
}
