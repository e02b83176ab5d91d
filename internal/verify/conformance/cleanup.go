//go:build unix

package main

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"strings"

	"github.com/distlock/distlock-go/core/lockurl"
)

// cleanupCommand returns what removes all that the suite leaves at a URL of [move], or "" if it leaves nothing. The
// command has no login. It is for a shell, or for the database's own client.
func cleanupCommand(u *lockurl.URL) string {
	host := strings.Join(u.Hosts, ",")
	namespace := u.Query.Get("namespace")
	aws := "aws" + option("--endpoint-url", u.Query.Get("endpoint")) + option("--region", u.Query.Get("region")) + option("--profile", u.Query.Get("profile"))
	switch family(u) {
	case "s3":
		return aws + " s3 rm --recursive " + quote("s3://"+host+u.Path+"/")
	case "gs", "gcs":
		return "gcloud storage rm --recursive " + quote("gs://"+host+u.Path+"/")
	case "azblob":
		return "az storage blob delete-batch" + option("--account-name", cmp.Or(u.Query.Get("storage_account"), u.User.Username())) +
			option("--blob-endpoint", u.Query.Get("endpoint")) + option("--source", host) + option("--pattern", literal(u.Path[1:])+"/*")
	case "file":
		return "rm -r " + quote(u.Path)
	case "dynamodb":
		return fmt.Sprintf(`%[1]s dynamodb scan%[2]s --output json | jq -c --arg p %[3]s '.Items[] | select(.pk.S | startswith($p)) | {pk, sk}' | `+
			`while read -r key; do %[1]s dynamodb delete-item%[2]s --key "$key"; done`, aws, option("--table-name", host), quote(namespace+"#"))
	case "etcd", "etcds":
		if family(u) == "etcds" {
			host = "https://" + strings.Join(u.Hosts, ",https://")
		}
		return "etcdctl" + option("--endpoints", host) + " del --prefix " + quote(namespace+"/")
	case "kubernetes", "k8s":
		return "kubectl" + option("--kubeconfig", u.Query.Get("kubeconfig")) + option("--context", u.Query.Get("context")) + " delete leases --all --namespace " + quote(namespace)
	case "mongodb":
		return fmt.Sprintf("db.getCollection(%q).drop()", u.Query.Get("collection"))
	case "mysql", "mariadb":
		return "DROP TABLE " + identifier(u.Query.Get("table"), "`") + ";"
	case "postgres", "postgresql", "sqlite", "sqlite3":
		if u.Query.Has("table") {
			return "DROP TABLE " + identifier(u.Query.Get("table"), `"`) + ";"
		}
		if u.Query.Has("no_create") {
			return ""
		}
		sequence := u.Query.Get("token_sequence")
		schema, _, _ := strings.Cut(sequence, ".")
		return fmt.Sprintf("DROP TABLE IF EXISTS %s.distlock_word; DROP SEQUENCE %s;", identifier(schema, `"`), identifier(sequence, `"`))
	}
	return redisCleanup(u)
}

// redisCleanup is cleanupCommand for Redis. Keys can have any bytes, so the first client prints them in quotes.
func redisCleanup(u *lockurl.URL) string {
	client := "redis-cli"
	database := u.Query.Get("db")
	note := "  # export any password as REDISCLI_AUTH"
	switch {
	case family(u) == "unix":
		client += option("-s", u.Path)
	case len(u.Hosts) == 1 && !u.Query.Has("mode") && u.Scheme == family(u):
		host, port, _ := net.SplitHostPort(u.Hosts[0]) // Both are empty without a port.
		client += option("-h", cmp.Or(host, u.Hosts[0])) + option("-p", port)
	default:
		client += " -h HOST -p PORT"
		note += "; repeat on each master"
	}
	if family(u) != "unix" {
		database = cmp.Or(database, strings.Trim(u.Path, "/"))
	}
	client += option("-n", database)
	if family(u) == "rediss" || family(u) == "valkeys" {
		client += " --tls"
	}
	return fmt.Sprintf("%[1]s --no-raw --scan --pattern %[2]s | sed 's/^/DEL /' | %[1]s >/dev/null%[3]s", client, quote(literal(u.Query.Get("namespace"))+":*"), note)
}

// option returns a flag with its value for a shell, or "" if there is no value.
func option(flag, value string) string {
	if value == "" {
		return ""
	}
	return " " + flag + " " + quote(value)
}

func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// literal returns a glob pattern that matches only text.
func literal(text string) string { return regexp.MustCompile(`[*?\[]`).ReplaceAllString(text, "[$0]") }

// identifier quotes each part of a name of SQL.
func identifier(name, mark string) string {
	return mark + strings.NewReplacer(mark, mark+mark, ".", mark+"."+mark).Replace(name) + mark
}
