package session

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"net/url"
	"os"
	"path/filepath"

	"github.com/jackc/pgservicefile"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core/credfile"
	"github.com/distlock/distlock-go/core/errclass"
)

// parseWithCertificate parses a connection string, and puts its client certificate into the TLS settings.
//
// Since 5.13, pgx would instead read the certificate at each handshake, which fails during a renewal, and blocks on
// a pipe. It still does so for the default files in ~/.postgresql.
func parseWithCertificate(dsn string) (*pgxpool.Config, error) {
	settings := settingsOf(dsn)
	certFile := settings.Get("sslcert")
	keyFile := settings.Get("sslkey")
	if certFile == "" || keyFile == "" || settings.Get("sslcertmode") == "disable" {
		return parseConfig(dsn)
	}
	config, err := parseConfig(withEmptyParams(dsn, "sslcert", "sslkey"))
	if err != nil || len(TLSConfigs(&config.ConnConfig.Config)) == 0 {
		return config, err
	}
	pair, err := loadKeyPair(certFile, keyFile, settings.Get("sslpassword"))
	if err != nil {
		return nil, errclass.Invalid("the client certificate cannot be read: %s; sslcert and sslkey must name files in PEM format, and an encrypted key needs sslpassword", cause(err))
	}
	for _, c := range TLSConfigs(&config.ConnConfig.Config) {
		c.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// loadKeyPair reads a certificate and its key, each once. The password is for an encrypted key.
func loadKeyPair(certFile, keyFile, password string) (tls.Certificate, error) {
	key, err := os.ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	if block, _ := pem.Decode(key); block != nil && x509.IsEncryptedPEMBlock(block) { //nolint:staticcheck // This is the format that pgx accepts.
		plain, err := x509.DecryptPEMBlock(block, []byte(password)) //nolint:staticcheck // See above.
		if err != nil {
			return tls.Certificate{}, err
		}
		key = pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: plain})
	}
	certificate, err := os.ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(certificate, key)
}

// settingsOf returns the settings for the client certificate, by libpq's rule: the connection string overrides its
// service, and the service overrides the environment. The result is nil if the string or the service cannot be read.
func settingsOf(dsn string) url.Values {
	params := paramsOf(dsn)
	if params == nil {
		return nil
	}
	settings := make(url.Values)
	for name, variable := range map[string]string{
		"sslcert": "PGSSLCERT", "sslkey": "PGSSLKEY", "sslpassword": "PGSSLPASSWORD", "sslcertmode": "PGSSLCERTMODE",
		"service": "PGSERVICE", "servicefile": "PGSERVICEFILE",
	} {
		settings.Set(name, os.Getenv(variable))
	}
	maps.Copy(settings, params)
	if settings.Get("service") == "" {
		return settings
	}

	home, _ := os.UserHomeDir()
	path := cmp.Or(settings.Get("servicefile"), filepath.Join(home, ".pg_service.conf"))
	if credfile.IsPipe(path) {
		return nil // Only pgx may read it.
	}
	file, err := pgservicefile.ReadServicefile(path)
	if err != nil {
		return nil
	}
	service, err := file.GetService(settings.Get("service"))
	if err != nil {
		return nil
	}
	for name, value := range service.Settings {
		if !params.Has(name) {
			settings.Set(name, value)
		}
	}
	return settings
}
