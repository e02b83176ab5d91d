package postgres

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// This file translates what libpq, lib/pq and gorm accept into the URLs of pgx.

// keywordsToURL implements lockurl.Scheme.FromDSN: it turns "host=db dbname=app" into a URL. It returns false if
// dsn is not such a string. Messages show only the hosts and the path of a URL, so whatever has its own place in a
// URL is moved there, and the other pairs stay query parameters.
func keywordsToURL(dsn string) (string, bool) {
	params, ok := session.ParseKeywords(dsn)
	if !ok || !slices.ContainsFunc([]string{"host", "hostaddr", "port", "dbname", "user", "service", "sslmode"}, params.Has) {
		return "", false
	}
	u := lockurl.URL{Scheme: "postgres", Query: params}
	u.User = takeLogin(params)
	u.Hosts = takeHost(params)
	u.Path = "/" + takeDatabase(params)
	return u.Encode(), true
}

// takeLogin removes and returns the user and the password, if there are both. It also removes an empty user.
func takeLogin(params url.Values) *url.Userinfo {
	user := params.Get("user")
	password := params.Get("password")
	if user == "" {
		params.Del("user")
		return nil
	}
	if password == "" {
		return nil
	}
	params.Del("user")
	params.Del("password")
	return url.UserPassword(user, password)
}

// takeHost removes and returns the host with its port, if it is a single name or IPv4 address.
func takeHost(params url.Values) []string {
	host := params.Get("host")
	address := host
	if params.Has("port") { // An empty port fails the pattern. So it stays a parameter, and overrides PGPORT.
		address += ":" + params.Get("port")
	}
	if !regexp.MustCompile(`^[\w.-]+(:\d{1,5})?$`).MatchString(address) || strings.Contains(host, ":") {
		return nil
	}
	params.Del("host")
	params.Del("port")
	return []string{address}
}

// takeDatabase removes and returns the name of the database, if it can be the path of a URL.
func takeDatabase(params url.Values) string {
	name := params.Get("dbname")
	mayBeNextPair := strings.Contains(name, "=") // as in "dbname= password=secret"
	if name == "" || name[0] == '/' || mayBeNextPair {
		return ""
	}
	params.Del("dbname")
	return name
}

// escapePassword implements lockurl.Scheme.Escape. libpq takes a "#" in a password literally.
func escapePassword(rest string) string {
	userinfo := regexp.MustCompile(`^//[^/?]*@`).FindString(rest)
	return strings.ReplaceAll(userinfo, "#", "%23") + rest[len(userinfo):]
}

// driverConfig returns the configuration for a URL that has only parameters of the connection. It also
// accepts what only libpq and lib/pq understand, and changes u to do so.
func driverConfig(u *lockurl.URL) (*pgxpool.Config, error) {
	restoreSpacesInOptions(u.Query)
	useHostAddrAsHost(u)
	inline := false
	choices := map[string]bool{"true": true, "yes": true, "1": true, "false": false, "no": false, "0": false}
	if err := u.Take(lockurl.Choice("sslinline", &inline, choices)); err != nil {
		return nil, err
	}
	if inline {
		return inlineTLSConfig(u)
	}
	return session.ParseDSN(u.Encode())
}

// restoreSpacesInOptions translates options=-c+name=value. For lib/pq a "+" is a space; one in a value was %2B.
func restoreSpacesInOptions(query url.Values) {
	if options := query.Get("options"); strings.HasPrefix(options, "-c+") {
		query.Set("options", strings.NewReplacer("+-c+", " -c ", "-c+", "-c ", "+-", " -", `\+`, `\ `).Replace(options))
	}
}

// useHostAddrAsHost makes the parameter hostaddr the host, if nothing else can name one.
func useHostAddrAsHost(u *lockurl.URL) {
	hostInURL := len(u.Hosts) > 0 || u.Query.Has("host") || u.Query.Has("service")
	mayHaveHost := hostInURL || os.Getenv("PGHOST") != "" || os.Getenv("PGSERVICE") != ""
	if u.Query.Has("hostaddr") && !mayHaveHost {
		u.Query.Set("host", u.Query.Get("hostaddr"))
		u.Query.Del("hostaddr")
	}
}

// inlineTLSConfig returns the configuration for a URL with lib/pq's sslinline, whose parameters sslcert, sslkey and
// sslrootcert have PEM text instead of paths.
func inlineTLSConfig(u *lockurl.URL) (*pgxpool.Config, error) {
	var certificates []tls.Certificate
	if u.Query.Get("sslcert") != "" {
		pair, err := tls.X509KeyPair([]byte(u.Query.Get("sslcert")), []byte(u.Query.Get("sslkey")))
		if err != nil {
			return nil, lockurl.Invalid("with sslinline, sslcert and sslkey must be a certificate and its key in PEM format")
		}
		certificates = append(certificates, pair)
	}
	var authorities *x509.CertPool
	mode := cmp.Or(u.Query.Get("sslmode"), os.Getenv("PGSSLMODE"), "require")
	if pem := u.Query.Get("sslrootcert"); pem != "" {
		authorities = x509.NewCertPool()
		if !authorities.AppendCertsFromPEM([]byte(pem)) {
			return nil, lockurl.Invalid("with sslinline, sslrootcert must be certificates in PEM format")
		}
		if mode == "require" { // libpq also verifies the server in that mode, if it has a root certificate.
			mode = "verify-ca"
		}
	}
	u.Query.Set("sslmode", mode)
	for _, name := range []string{"sslcert", "sslkey", "sslrootcert"} {
		u.Query.Set(name, "") // pgx would take the value for a path.
	}
	config, err := session.ParseDSN(u.Encode())
	if err != nil {
		return nil, err
	}
	for _, c := range session.TLSConfigs(&config.ConnConfig.Config) {
		c.Certificates = certificates
		c.RootCAs = authorities
	}
	// The usual hook reads the certificate files again, which would drop the inline certificates.
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { return nil }
	return config, nil
}
