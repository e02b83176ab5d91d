package session

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/url"
	"os"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core/credfile"
)

var errOtherLogin = errors.New("the connection string now means another login")

// rereadCredentials returns a BeforeConnect hook that gives each new connection the current password and
// certificates. Their files are read while a connection string is parsed, so the hook parses dsn again.
// first is the result of the original parse.
//
// Parsing also depends on the environment, the service file and the files in ~/.postgresql. If those now name
// another server, database or user, or less protection, the last credentials stay in use.
func rereadCredentials(dsn string, first *pgconn.Config) func(context.Context, *pgx.ConnConfig) error {
	firstEnvPassword := os.Getenv("PGPASSWORD")
	firstEnvPaths := pathsInEnvironment()
	settings := settingsOf(dsn)
	paths := slices.Concat(firstEnvPaths, pathsIn(dsn), []string{settings.Get("sslcert"), settings.Get("sslkey")})
	fromPipe := slices.ContainsFunc(paths, credfile.IsPipe)
	files := credfile.New(first, func(last *pgconn.Config) (*pgconn.Config, error) {
		// A pipe can be read only once. And if the program has changed the paths in its environment, they may
		// be meant for another database.
		if fromPipe || !slices.Equal(firstEnvPaths, pathsInEnvironment()) {
			return last, nil
		}
		return parseAgain(dsn, last, firstEnvPassword)
	})
	return func(_ context.Context, c *pgx.ConnConfig) error {
		applyCredentials(c, files.Current)
		return nil
	}
}

// parseAgain parses a connection string, which reads its files again. It fails unless the result is the same login
// as last. The last password stays if there is no new one, or if PGPASSWORD has changed since the start.
func parseAgain(dsn string, last *pgconn.Config, firstEnvPassword string) (*pgconn.Config, error) {
	pool, err := parseWithCertificate(dsn)
	if err != nil {
		return nil, err
	}
	next := &pool.ConnConfig.Config
	if next.User != last.User || next.Database != last.Database || !slices.EqualFunc(routes(next), routes(last), mayReplace) {
		return nil, errOtherLogin
	}
	// For the driver, a missing password file is no error.
	if next.Password == "" || os.Getenv("PGPASSWORD") != firstEnvPassword {
		next.Password = last.Password
	}
	return next, limitTLSVersions(next)
}

// applyCredentials gives c the password and the certificates of the current configuration. It changes a copy of the
// TLS settings of c and does not replace them, because pgx finds its own client certificate by their address.
func applyCredentials(c *pgx.ConnConfig, current func() *pgconn.Config) {
	fresh := current()
	c.Config = *c.Config.Copy() // Package stdlib of pgx passes a shallow copy.
	c.Password = fresh.Password
	ownTLS := TLSConfigs(&c.Config)
	for i, freshTLS := range TLSConfigs(fresh) {
		if i >= len(ownTLS) {
			break // The user of PoolConfigFromURL has removed a host.
		}
		secure := ownTLS[i]
		secure.RootCAs = freshTLS.RootCAs
		secure.VerifyPeerCertificate = freshTLS.VerifyPeerCertificate // It has the roots of verify-ca.
		if len(freshTLS.Certificates) == 0 {
			continue
		}
		// A request to cancel a wait is a new connection with the TLS settings of its session, which may be months
		// old. So the client certificate is looked up at each handshake.
		secure.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return credfile.ClientCertificate(TLSConfigs(current())[i], request)
		}
	}
}

// pathsInEnvironment returns the values of the variables that name files of credentials.
func pathsInEnvironment() (paths []string) {
	for _, name := range []string{"PGPASSFILE", "PGSERVICEFILE", "PGSSLCERT", "PGSSLKEY", "PGSSLROOTCERT"} {
		paths = append(paths, os.Getenv(name))
	}
	return paths
}

// pathsIn returns the files of credentials that a connection string of either form names. The driver does not tell.
func pathsIn(dsn string) (paths []string) {
	param := regexp.MustCompile(`(?:passfile|servicefile|sslcert|sslkey|sslrootcert)\s*=\s*(?:'([^']*)'|([^\s&]+))`)
	for _, match := range param.FindAllStringSubmatch(dsn, -1) {
		path := cmp.Or(match[1], match[2])
		unescaped, _ := url.PathUnescape(path)
		paths = append(paths, cmp.Or(unescaped, path))
	}
	return paths
}

// routes returns each combination of a host and TLS settings, in the order in which the driver tries them.
func routes(c *pgconn.Config) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

// mayReplace reports whether next leads to the same server as last, has the same sslmode, and lacks none of its files.
func mayReplace(next, last *pgconn.FallbackConfig) bool {
	if next.Host != last.Host || next.Port != last.Port {
		return false
	}
	nextTLS := next.TLSConfig
	lastTLS := last.TLSConfig
	if nextTLS == nil || lastTLS == nil {
		return nextTLS == lastTLS
	}
	sameMode := nextTLS.InsecureSkipVerify == lastTLS.InsecureSkipVerify &&
		(nextTLS.VerifyPeerCertificate == nil) == (lastTLS.VerifyPeerCertificate == nil)
	hasAuthority := nextTLS.RootCAs != nil || lastTLS.RootCAs == nil
	return sameMode && hasAuthority && len(nextTLS.Certificates) >= len(lastTLS.Certificates)
}
