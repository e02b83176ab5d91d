package mongodb

import (
	"net/url"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core/lockurl"
)

// This file has what MongoDB's connection strings allow and the URLs of other backends do not.

// escape is lockurl.Scheme.Escape. As for the driver, the first "@" ends the password, a "#" is an ordinary
// character, a ";" separates parameters, and an empty host does not count.
//
// An "@" in the path stays an error: it is far more likely that a password has an unescaped "@" and "/".
func escape(rest string) string {
	rest, hasHosts := strings.CutPrefix(rest, "//")
	if !hasHosts {
		return rest
	}
	rest, login := strings.ReplaceAll(rest, "#", "%23"), ""
	if at := strings.IndexAny(rest, "@/"); at >= 0 && rest[at] == '@' {
		login, rest = strings.ReplaceAll(rest[:at+1], "?", "%3F"), rest[at+1:]
	}
	rest, query, _ := strings.Cut(rest, "?")
	list, path, hasPath := strings.Cut(rest, "/")
	hosts := slices.DeleteFunc(strings.Split(list, ","), func(host string) bool { return host == "" })
	for i, host := range hosts {
		if plain, err := url.PathUnescape(host); err == nil && !strings.ContainsAny(plain, "/?#@,%") {
			hosts[i] = plain
		}
	}
	if query = strings.ReplaceAll(query, ";", "&"); login != "" && hasPath {
		query = strings.ReplaceAll(query, "@", "%40")
	}
	return "//" + login + strings.Join(hosts, ",") + "/" + path + "?" + query
}

// driverParams are the parameters that the driver knows, in lower case, and some of other drivers that
// cannot matter for locks.
const driverParams = `appname authmechanism authmechanismproperties authsource compressors connect connecttimeoutms
	directconnection enableoverloadretargeting heartbeatfrequencyms heartbeatintervalms journal loadbalanced localthresholdms
	maxadaptiveretries maxconnecting maxidletimems maxpoolsize maxstaleness maxstalenessseconds minpoolsize readconcernlevel
	readpreference readpreferencetags replicaset retryreads retrywrites servermonitoringmode serverselectiontimeoutms
	sockettimeoutms srvmaxhosts srvservicename ssl sslcertificateauthorityfile sslclientcertificatekeyfile
	sslclientcertificatekeypassword sslinsecure timeoutms tls tlscafile tlscertificatefile tlscertificatekeyfile
	tlscertificatekeyfilepassword tlsdisablecertificaterevocationcheck tlsdisableocspendpointcheck tlsinsecure
	tlsprivatekeyfile w zlibcompressionlevel zstdcompressionlevel
	uuidrepresentation waitqueuetimeoutms wtimeoutms`

// srvParams are the parameters that the driver accepts only in a mongodb+srv: URL, in lower case.
const srvParams = "srvallowedhostssuffix srvmaxhosts srvservicename"

// meantForUs reports whether a parameter that the driver would ignore is a misspelling of one of ours, or selects
// the locks on other backends. To ignore it could put two processes on different locks.
func meantForUs(name string, ours []lockurl.Param) bool {
	name = strings.ToLower(name)
	return slices.Contains([]string{"namespace", "table", "db", "dbname"}, name) ||
		slices.ContainsFunc(ours, func(p lockurl.Param) bool { return withinEdits(name, p.Name, 1+len(p.Name)/8) })
}

// withinEdits reports whether a becomes b by inserting, deleting, replacing or exchanging bytes at most n times.
func withinEdits(a, b string, n int) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return len(a)+len(b) <= n
	}
	exchanged := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return n > 0 && (withinEdits(a[1:], b, n-1) || withinEdits(a, b[1:], n-1) || withinEdits(a[1:], b[1:], n-1) ||
		exchanged && withinEdits(a[2:], b[2:], n-1))
}
