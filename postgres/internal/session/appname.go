package session

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// applicationPrefix begins the application_name of every session, by which Inspect recognizes it.
const applicationPrefix = "distlock "

// applicationName encodes the owner in the 63 bytes that the server keeps: "distlock
// program:pid:host". The host is truncated first.
func applicationName(o core.Owner) string {
	const longest = 63
	pid := ""
	if o.PID != 0 {
		pid = strconv.Itoa(o.PID)
	}
	program := printable(o.Program)
	room := longest - len(applicationPrefix) - len(pid) - len("::")
	name := applicationPrefix + program[:min(len(program), room)] + ":" + pid + ":" + printable(o.Host)
	return name[:min(len(name), longest)]
}

// ownerOf parses an application name, of this library or of any other program.
func ownerOf(applicationName, address string) core.Owner {
	rest, ours := strings.CutPrefix(applicationName, applicationPrefix)
	if !ours {
		return core.Owner{Program: applicationName, Host: address}
	}
	parts := strings.SplitN(rest, ":", 3)
	if len(parts) != 3 {
		return core.Owner{Program: rest, Host: address}
	}
	pid, _ := strconv.Atoi(parts[1])
	return core.Owner{Program: parts[0], PID: pid, Host: cmp.Or(parts[2], address)}
}

// printable replaces the colon, and the characters that an application_name cannot contain.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' || r == ':' {
			return '?'
		}
		return r
	}, s)
}
