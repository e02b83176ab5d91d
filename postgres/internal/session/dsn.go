package session

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/url"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
)

// ParseDSN reads a connection string. An error matches core.ErrInvalid, and contains no part
// of a password. The BeforeConnect of the result reads the files of credentials again.
func ParseDSN(dsn string) (*pgxpool.Config, error) {
	if err := checkURL(dsn); err != nil {
		return nil, err
	}
	if err := checkNUL(dsn); err != nil {
		return nil, err
	}
	dsn = hostsAsParams(escapeLogin(dsn))    // Older versions of pgx would misread some URLs.
	config, err := parseWithCertificate(dsn) // It takes a pool's parameters, too.
	if errors.Is(err, core.ErrInvalid) {
		return nil, err
	}
	if err != nil {
		return nil, lockurl.Hide(dsnError(dsn, err))
	}
	if err := CheckNames(&config.ConnConfig.Config); err != nil {
		return nil, err
	}
	if err := clientParams(&config.ConnConfig.Config); err != nil {
		return nil, err
	}
	config.BeforeConnect = rereadCredentials(dsn, config.ConnConfig.Config.Copy())
	return config, nil
}

// CheckNames refuses a configuration whose password has become a part of a name. A connection would show it
// to a resolver, or in the server's log.
func CheckNames(config *pgconn.Config) error {
	check := func(what, name string) error {
		if !strings.Contains(strings.ToLower(name), "password=") {
			return nil
		}
		return errclass.Invalid(`the name of the %s has a password in it; write '' for an empty value, and a space between pairs; `+
			`in a URL, parameters begin with "?", and have "&" between them`, what)
	}
	if err := check("user", config.User); err != nil {
		return err
	}
	if err := check("database", config.Database); err != nil {
		return err
	}
	for _, r := range routes(config) {
		if err := check("host", r.Host); err != nil {
			return err
		}
	}
	return nil
}

// strayPasswords returns the parts of a configuration that may be a password or the rest of one, and that errors quote.
func strayPasswords(config *pgconn.Config) (secrets []string) {
	if config.Password == "" && strings.ContainsAny(config.User, ":;") { // The ":" of a URL was escaped, or typed without Shift.
		secrets = append(secrets, config.User)
	}
	for name := range config.RuntimeParams {
		if strings.Contains(name, " ") { // A password with a space had no quotes.
			secrets = append(secrets, name)
		}
	}
	return secrets
}

// TLSConfigs returns the TLS settings for all hosts.
func TLSConfigs(config *pgconn.Config) (all []*tls.Config) {
	for _, r := range routes(config) {
		if r.TLSConfig != nil {
			all = append(all, r.TLSConfig)
		}
	}
	return all
}

// limitTLSVersions applies and removes libpq's parameters for the versions of TLS.
func limitTLSVersions(config *pgconn.Config) error {
	versions := map[string]uint16{
		"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.0": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13,
	}
	var limits []uint16
	for _, name := range []string{"ssl_min_protocol_version", "ssl_max_protocol_version"} {
		version, known := versions[strings.ToLower(config.RuntimeParams[name])]
		if !known {
			return errclass.Invalid("parameter %s must be a version such as TLSv1.3", name)
		}
		delete(config.RuntimeParams, name)
		limits = append(limits, version)
	}
	for _, c := range TLSConfigs(config) {
		c.MinVersion = cmp.Or(limits[0], c.MinVersion)
		c.MaxVersion = cmp.Or(limits[1], c.MaxVersion)
	}
	return nil
}

// clientParams handles the parameters of libpq, lib/pq and pgx 4 that the driver would send to the server, which does
// not know them. Those that only tune these clients have no effect. Nor has load_balance_hosts: all locks are on the primary.
func clientParams(config *pgconn.Config) error {
	params := config.RuntimeParams
	for _, name := range []string{
		"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "sslcompression", "fallback_application_name", "load_balance_hosts",
		"binary_parameters", "disable_prepared_binary_result", "tz", "prefer_simple_protocol", "statement_cache_mode",
	} {
		delete(params, name)
	}
	if err := newerParams(params); err != nil {
		return err
	}
	if err := limitTLSVersions(config); err != nil {
		return err
	}
	if mode := params["gssencmode"]; mode == "disable" || mode == "prefer" { // pgx has no GSSAPI encryption, and these need none.
		delete(params, "gssencmode")
	}
	return applyHostAddr(config)
}

// applyHostAddr applies and removes libpq's parameter hostaddr, which replaces the DNS lookup of the host.
func applyHostAddr(config *pgconn.Config) error {
	address, ok := config.RuntimeParams["hostaddr"]
	if !ok {
		return nil
	}
	if len(eachHost(config)) > 1 || strings.Contains(address, ",") || strings.HasPrefix(config.Host, "/") {
		return errclass.Invalid("hostaddr is for one host that has a name")
	}
	delete(config.RuntimeParams, "hostaddr")
	config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{address}, nil }
	return nil
}

// checkURL refuses a URL in which a part of the password would be read as the
// database or a parameter, which errors and the server's log name. The driver and
// libpq read the hosts up to the first "/", so an "@" after it means that a "/" in
// the password was not escaped. The error does not quote the URL.
func checkURL(dsn string) error {
	_, rest, _ := strings.Cut(dsn, "://")
	if _, behind, _ := strings.Cut(rest, "/"); isURL(dsn) && strings.Contains(behind, "@") {
		return errclass.Invalid(`there is an "@" behind the place of the hosts: in a user or a password write %%2F for "/", and elsewhere %%40 for "@"`)
	}
	return nil
}

// isURL reports whether the driver reads a connection string as a URL.
func isURL(dsn string) bool {
	return strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://")
}

// dsnError describes a connection string that cannot be read. The driver's
// message may contain a part of the password, if the password has a character
// that ends the field. So the message is used only where that cannot happen.
func dsnError(dsn string, err error) error {
	const advice = "percent-encode special characters of the user and the password"
	parse, ok := errors.AsType[*pgconn.ParseConfigError](err)
	if !ok {
		return errclass.Invalid("the connection string cannot be read: %s", advice)
	}
	text := cause(parse)
	if strings.Contains(dsn, "://") {
		u, urlErr := url.Parse(dsn)
		if urlErr != nil {
			return errclass.Invalid("the connection string is not a URL: %s", advice)
		}
		password, _ := u.User.Password()
		showsPassword := password != "" && strings.Contains(text, password)
		if text != "" && !showsPassword {
			return errclass.Invalid("the connection string cannot be read: %s", text)
		}
		return errclass.Invalid("the connection string cannot be read: %s", advice)
	}
	// In malformed key=value pairs, the password cannot be told from the rest.
	mayHavePassword := strings.Contains(strings.ToLower(dsn), "pass")
	if text != "" && !mayHavePassword {
		return errclass.Invalid("the connection string cannot be read: %s", text)
	}
	return errclass.Invalid("the connection string cannot be read; it is postgres://user:password@host/database, or key=value pairs with quotes around special values")
}

// cause returns the innermost text of a ParseConfigError, without the string.
func cause(err error) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	if _, quotes := errors.AsType[*pgconn.ParseConfigError](err); quotes {
		return ""
	}
	return err.Error()
}
