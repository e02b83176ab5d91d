// Package users finds the accounts of this host, also those of LDAP or SSSD. Without cgo, package os/user
// reads only /etc/passwd, so the system's own programs are asked for any other user.
package users

import (
	"context"
	"os/exec"
	"os/user"
	"strings"
	"time"
)

// timeout limits a program that asks a directory server.
const timeout = 10 * time.Second

// A User is an account.
type User struct {
	user.User
	remote bool // package os/user does not know the account
}

// Lookup returns the user of that name, or nil.
func Lookup(name string) *User {
	if u, err := user.Lookup(name); err == nil {
		return &User{User: *u}
	}
	entry, err := ask("getent", "passwd", name)
	fields := strings.Split(entry, ":")
	if err != nil || len(fields) < 7 {
		return nil
	}
	home := fields[len(fields)-2] // The full name before it may have colons.
	return &User{Username: name, Uid: fields[2], Gid: fields[3], HomeDir: home, remote: true}
}

// Groups returns the IDs of the user's groups.
func (u *User) Groups() ([]string, error) {
	if !u.remote {
		return u.GroupIds()
	}
	ids, err := ask("id", "-G", u.Username)
	return strings.Fields(ids), err
}

// ask returns the first line that a program prints about a user.
func ask(program, question, name string) (string, error) {
	if strings.HasPrefix(name, "-") { // Not every getent takes "--".
		return "", user.UnknownUserError(name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, question, name)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	line, _, _ := strings.Cut(string(out), "\n")
	return line, err
}
