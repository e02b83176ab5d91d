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

// keywordsToURL implements lockurl.Scheme.FromDSN for "host=db dbname=app".
func keywordsToURL(dsn string) (string, bool) {
	params, ok := parseKeywords(dsn)
	if !ok || !slices.ContainsFunc([]string{"host", "hostaddr", "port", "dbname", "user", "service", "sslmode"}, params.Has) {
		return "", false
	}
	take := func(name string) string {
		defer params.Del(name)
		return params.Get(name)
	}
	// What can leave the parameters does, because messages show only the hosts and the path.
	u := lockurl.URL{Scheme: "postgres", Path: "/", Query: params}
	if user := take("user"); user != "" && params.Get("password") != "" {
		u.User = url.UserPassword(user, take("password"))
	} else if user != "" {
		params.Set("user", user)
	}
	address := params.Get("host")
	if params.Has("port") { // An empty one stays a parameter, and overrides PGPORT.
		address += ":" + params.Get("port")
	}
	if regexp.MustCompile(`^[\w.-]+(:\d{1,5})?$`).MatchString(address) && !strings.Contains(params.Get("host"), ":") {
		u.Hosts = []string{address}
		params.Del("host")
		params.Del("port")
	}
	if name := params.Get("dbname"); name != "" && name[0] != '/' && !strings.Contains(name, "=") { // That may be the next pair.
		u.Path += take("dbname")
	}
	return u.Encode(), true
}

// parseKeywords reads libpq's pairs of a keyword and a value. A value may have single quotes around it, a
// backslash escapes the next character, and the last value of a keyword counts.
func parseKeywords(dsn string) (params url.Values, ok bool) {
	if keyword, _, found := strings.Cut(dsn, "="); !found || strings.Contains(keyword, ":") {
		return nil, false // A URL need not wait for the patterns.
	}
	pair := regexp.MustCompile(`(?s)^([\w.]+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s'\\]|\\.)(?:[^\s\\]|\\.)*)|$)\s*`)
	escape := regexp.MustCompile(`(?s)\\(.)`)
	params = make(url.Values)
	for dsn != "" {
		match := pair.FindStringSubmatch(dsn)
		if match == nil {
			return nil, false
		}
		keyword := match[1]
		if keyword == "database" {
			keyword = "dbname"
		}
		if value := match[2] + match[3]; value != "" || keyword != "user" { // pgx skips an empty user.
			params.Set(keyword, escape.ReplaceAllString(value, "$1"))
		}
		dsn = dsn[len(match[0]):]
	}
	return params, true
}

// escapePassword implements lockurl.Scheme.Escape. libpq takes a "#" in a password literally.
func escapePassword(rest string) string {
	userinfo := regexp.MustCompile(`^//[^/?]*@`).FindString(rest)
	return strings.ReplaceAll(userinfo, "#", "%23") + rest[len(userinfo):]
}

// driverConfig returns the configuration for a URL that has only parameters of the connection.
func driverConfig(u *lockurl.URL) (*pgxpool.Config, error) {
	if options := u.Query.Get("options"); strings.HasPrefix(options, "-c+") { // For lib/pq a "+" is a space; one in a value was %2B.
		u.Query.Set("options", strings.NewReplacer("+-c+", " -c ", "-c+", "-c ", "+-", " -", `\+`, `\ `).Replace(options))
	}
	mayHaveHost := len(u.Hosts) > 0 || u.Query.Has("host") || u.Query.Has("service") || os.Getenv("PGHOST") != "" || os.Getenv("PGSERVICE") != ""
	if u.Query.Has("hostaddr") && !mayHaveHost {
		u.Query.Set("host", u.Query.Get("hostaddr"))
		u.Query.Del("hostaddr")
	}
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

// inlineTLSConfig is driverConfig for lib/pq's sslinline, with which the parameters have certificates instead of paths.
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
		if mode == "require" { // as with a file
			mode = "verify-ca"
		}
	}
	u.Query.Set("sslmode", mode)
	for _, name := range []string{"sslcert", "sslkey", "sslrootcert"} {
		u.Query.Set(name, "")
	}
	config, err := session.ParseDSN(u.Encode())
	if err != nil {
		return nil, err
	}
	for _, c := range session.TLSConfigs(&config.ConnConfig.Config) {
		c.Certificates = certificates
		c.RootCAs = authorities
	}
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { return nil } // Reading the files again would drop them.
	return config, nil
}
