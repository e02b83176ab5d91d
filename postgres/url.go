package postgres

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// Scheme returns the scheme of the URLs postgres://user:password@host/database, also spelled
// postgresql: and, as SQLAlchemy has it, postgresql+driver:. These parameters set the fields of
// [Options]: namespace, keys (hashed, medallion, raw, hashtext or hashtextextended), max_holds, holds_per_session,
// max_waiters, max_queue, wait_slice, ping_interval, ping_timeout, server_timeout, end_silent_sessions, idle_timeout,
// token_sequence, no_create, require_token, allow_pooler, failover and no_follow. Any other parameter belongs to the
// connection, as for [Open]; the driver or the server accepts or refuses it.
//
// The scheme also takes pairs such as "host=db dbname=app keys=raw", and the parameters of lib/pq. Without
// sslmode, TLS is preferred as in libpq, and not required as in lib/pq.
func Scheme() lockurl.Scheme {
	return lockurl.Scheme{
		Names: []string{"postgres", "postgresql", "postgres+*", "postgresql+*"}, Parse: parseURL, FromDSN: keywordsToURL, Escape: escapePassword,
		LiteralPlus: true, PublicUser: true, SafeErrors: []error{ErrAuth, ErrPooler, ErrStandby},
	}
}

// parseURL implements lockurl.Scheme.Parse.
func parseURL(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
	if u.Query.Has("mode") {
		return nil, lockurl.Invalid("advisory locks have no parameter mode; for mode=table use distlock.Open or sqldb.PostgresScheme")
	}
	o := Options{Owner: common.Owner, Observer: common.Observer}
	if err := u.Take(option.Of(&o).Params(urlParams(&o)...)...); err != nil {
		return nil, err
	}
	config, err := PoolConfigFromURL(u)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (core.Provider, error) { return openConfig(ctx, config, &o) }, nil
}

// urlParams returns the URL parameters that set the fields of o.
func urlParams(o *Options) []lockurl.Param {
	return []lockurl.Param{
		lockurl.Text("namespace", &o.Namespace),
		lockurl.Choice("keys", &o.Keys, map[string]KeyScheme{"hashed": Hashed, "medallion": Medallion, "raw": Raw, "hashtext": HashText, "hashtextextended": HashTextExtended}),
		lockurl.Int("max_holds", &o.MaxHolds, 0, 10_000_000),
		lockurl.Int("holds_per_session", &o.HoldsPerSession, 0, 10_000_000),
		lockurl.Int("max_waiters", &o.MaxWaiters, 0, 100_000),
		lockurl.Int("max_queue", &o.MaxQueue, 0, 100_000),
		lockurl.Duration("wait_slice", &o.WaitSlice),
		lockurl.Duration("ping_interval", &o.PingInterval),
		lockurl.Duration("ping_timeout", &o.PingTimeout),
		lockurl.Duration("server_timeout", &o.ServerTimeout),
		lockurl.Bool("end_silent_sessions", &o.EndSilentSessions),
		lockurl.Duration("idle_timeout", &o.IdleTimeout),
		lockurl.Text("token_sequence", &o.TokenSequence),
		lockurl.Bool("no_create", &o.NoCreate),
		lockurl.Bool("require_token", &o.RequireToken),
		lockurl.Bool("allow_pooler", &o.AllowPooler),
		lockurl.Duration("failover", &o.Failover),
		lockurl.Bool("no_follow", &o.NoFollow),
	}
}

// ConfigFromURL returns the ConnConfig of [PoolConfigFromURL], which keeps the certificates and the
// password that the files have now.
func ConfigFromURL(u *lockurl.URL) (*pgx.ConnConfig, error) {
	config, err := PoolConfigFromURL(u)
	if err != nil {
		return nil, err
	}
	return config.ConnConfig, nil
}

// PoolConfigFromURL returns the driver's configuration for a URL of [Scheme] that has only
// parameters of the connection left. It lets locks in a table connect exactly as advisory locks
// do. Its BeforeConnect reads the certificates and the password file again. PoolConfigFromURL
// contacts no server. An error matches core.ErrInvalid.
func PoolConfigFromURL(u *lockurl.URL) (*pgxpool.Config, error) {
	if u.Relative() {
		return nil, lockurl.Invalid("the server is missing; write %s://host/database", u.Scheme)
	}
	for _, p := range urlParams(new(Options)) {
		if u.Query.Has(p.Name) {
			return nil, lockurl.Invalid("parameter %s is for advisory locks, and means nothing with mode=table; remove it", p.Name)
		}
	}
	config, err := driverConfig(u)
	if err != nil {
		return nil, err
	}
	hideSecrets(config.ConnConfig, u)
	return config, nil
}

// hideSecrets keeps the server from quoting a parameter that may be the rest of a password with
// an unescaped "&". It covers every connection, also those that are made after Open.
func hideSecrets(config *pgx.ConnConfig, u *lockurl.URL) {
	next := config.OnPgError
	config.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		for name := range config.RuntimeParams {
			if u.Sensitive(name) && err.Severity == "FATAL" && strings.Contains(err.Message, name) {
				*err = pgconn.PgError{
					Severity: err.Severity, SeverityUnlocalized: err.SeverityUnlocalized, Code: err.Code,
					Message: `unsupported startup parameter, which is not shown because it may be part of a password; write %26 for a "&" in a password`,
				}
			}
		}
		return next(conn, err)
	}
}

// parseDSN reads the connection string of [Open], and sets the options that it has.
//
// It accepts the spellings of [Scheme], but leaves the parsing to the driver, which accepts a "#"
// in a password. The exceptions are URLs that the driver would misread: those with options, and those with
// an "@" in the password, whose rest it would look up as a host.
func parseDSN(dsn string, o *Options) (*pgxpool.Config, error) {
	dsn = lockurl.Clean(dsn)
	u, urlErr := Scheme().ParseURL(dsn)
	isURL := urlErr == nil
	options := urlParams(o)
	if isURL && driverWouldMisread(dsn, u, options) {
		if err := u.Take(options...); err != nil {
			return nil, u.Scrub(err)
		}
		config, err := PoolConfigFromURL(u)
		return config, u.Scrub(err)
	}
	config, err := session.ParseDSN(withPlainScheme(dsn))
	if err != nil {
		return nil, err
	}
	if isURL {
		hideSecrets(config.ConnConfig, u)
		return config, nil
	}
	// Only the driver can parse this string, so a misreading shows only in its result.
	if driverHasMisread(config.ConnConfig, options) {
		return nil, lockurl.Invalid("this connection string must be a URL in which the special characters of the password are percent-encoded")
	}
	return config, nil
}

// driverWouldMisread reports whether a URL has a parameter that pgx does not know, or an "@" in its password.
func driverWouldMisread(dsn string, u *lockurl.URL, options []lockurl.Param) bool {
	hasOption := slices.ContainsFunc(options, func(p lockurl.Param) bool { return u.Query.Has(p.Name) })
	return hasOption || u.Query.Has("sslinline") || strings.Count(dsn, "@") > 1
}

// driverHasMisread reports whether pgx has taken the rest of a password for the host, or an option of distlock for
// a parameter of the server.
func driverHasMisread(config *pgx.ConnConfig, options []lockurl.Param) bool {
	isSocket := strings.HasPrefix(config.Host, "/")
	if strings.Contains(config.Host, "@") && !isSocket {
		return true
	}
	return slices.ContainsFunc(options, func(p lockurl.Param) bool { return config.RuntimeParams[p.Name] != "" })
}

// withPlainScheme turns a scheme such as "PostgreSQL+psycopg" into one that pgx accepts.
func withPlainScheme(dsn string) string {
	scheme, rest, ok := strings.Cut(dsn, "://")
	name, _, _ := strings.Cut(strings.ToLower(scheme), "+")
	isPostgres := name == "postgres" || name == "postgresql"
	if ok && isPostgres {
		return name + "://" + rest
	}
	return dsn
}
