package session

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core/errclass"
)

// This file makes up for how versions of pgx before 5.12 read a connection string.

// escapeLogin escapes "?" and "#" in the user and the password of a URL. Before 5.11 the driver
// ends the hosts there, and so takes the start of a password for a port, which errors name.
func escapeLogin(dsn string) string {
	login, rest, found := strings.Cut(dsn, "@")
	if !isURL(dsn) || !found {
		return dsn
	}
	return strings.NewReplacer("?", "%3F", "#", "%23").Replace(login) + "@" + rest
}

// hostsAsParams moves a URL's list of hosts, or its folder of a socket, to the parameters host and port, unless the URL has
// those. Before 5.11 the driver refuses such a folder and some lists, and gives a host without a port the port of another.
func hostsAsParams(dsn string) string {
	if !isURL(dsn) || !strings.ContainsAny(dsn, ",%") {
		return dsn
	}
	// The groups are scheme://login@, hosts with a "," or an escaped character, /path, and the query.
	parts := regexp.MustCompile(`^(\w+://(?:[^@/]*@)?)([^@/?&=+]*[,%][^@/?&=+]*)(/[^?]*)?(?:\?(.*))?$`).FindStringSubmatch(dsn)
	if parts == nil {
		return dsn
	}
	login := parts[1]
	hostList := parts[2]
	path := parts[3]
	query := parts[4]
	hosts, ports, namesPort := splitHostList(hostList)
	if hosts == nil {
		return dsn
	}
	needsPorts := namesPort || len(hosts) > 1 // As in libpq, PGPORT does not apply to a list.
	if needsPorts && !strings.Contains("&"+query, "&port=") {
		query = "port=" + strings.Join(ports, ",") + "&" + query
	}
	if !strings.Contains("&"+query, "&host=") {
		query = "host=" + strings.Join(hosts, ",") + "&" + query
	}
	return login + cmp.Or(path, "/") + "?" + strings.TrimSuffix(query, "&")
}

// splitHostList parses a list such as "a:5433,[::1],b", and reports whether it names any port. A host without one
// gets the default. The results are nil if the list is malformed.
func splitHostList(list string) (hosts, ports []string, namesPort bool) {
	address := regexp.MustCompile(`^(?:\[(.+)\]|([^:\[]+))(?::(\d+))?$`)
	for item := range strings.SplitSeq(list, ",") {
		match := address.FindStringSubmatch(item)
		if match == nil {
			return nil, nil, false
		}
		host := cmp.Or(match[1], match[2]) // with brackets or without
		port := match[3]
		hosts = append(hosts, host)
		ports = append(ports, cmp.Or(port, "5432"))
		namesPort = namesPort || port != ""
	}
	return hosts, ports, namesPort
}

// parseConfig is pgxpool.ParseConfig, which before 5.11 panics if a quoted value ends the string with a backslash.
func parseConfig(dsn string) (config *pgxpool.Config, err error) {
	defer func() {
		if strings.HasSuffix(dsn, `\`) && recover() != nil {
			err = errors.New("a quoted value has no end")
		}
	}()
	return pgxpool.ParseConfig(dsn)
}

// checkNUL refuses a zero byte. Before 5.11 the driver sends the byte, and the server
// reads what follows as further parameters, such as another user.
func checkNUL(dsn string) error {
	escaped := isURL(dsn) && strings.Contains(dsn, "%00")
	if escaped || strings.Contains(dsn, "\x00") {
		return errclass.Invalid("the connection string contains a zero byte")
	}
	return nil
}

// newerParams removes from params the connection parameters that only newer versions of pgx know. An older pgx
// leaves them there, and would send them to the server. If one demands a protection that this pgx cannot
// enforce, newerParams returns an error, before a password is sent without that protection.
func newerParams(params map[string]string) error {
	delete(params, "pool_ping_timeout") // It only tunes a pool, so any value is harmless.
	for _, p := range []struct {
		name     string
		since    string   // the first version of pgx that enforces the parameter
		harmless []string // the values that every version satisfies
	}{
		{"sslnegotiation", "v5.7.5", []string{"postgres"}},
		{"min_protocol_version", "v5.9.2", []string{"3.0"}},
		{"max_protocol_version", "v5.9.2", []string{"3.0", "3.2", "latest"}},
		{"channel_binding", "v5.12.0", []string{"disable", "prefer"}},
		{"require_auth", "v5.12.0", nil},
		{"sslcertmode", "v5.12.0", []string{"allow"}},
	} {
		if value := params[p.name]; value != "" && !slices.Contains(p.harmless, value) {
			return errclass.Invalid("parameter %s needs a newer driver: go get github.com/jackc/pgx/v5@%s", p.name, p.since)
		}
		delete(params, p.name)
	}
	return nil
}
