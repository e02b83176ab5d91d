package child

import (
	"fmt"
	"os"
	"strconv"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/users"
)

// An Account is the user of a line in a system crontab.
type Account struct {
	Name string
	Home string

	IsOther bool // this process has another user, and the IDs below are set
	UID     uint32
	GID     uint32
	Groups  []uint32
}

// LookupAccount returns the account of a user, or why this process cannot run commands as that user.
func LookupAccount(name string) (*Account, error) {
	u := users.Lookup(name)
	if u == nil {
		return nil, fmt.Errorf("this host has no user %s", output.QuoteName(name))
	}
	a := &Account{Name: name, Home: u.HomeDir, IsOther: u.Uid != strconv.Itoa(os.Geteuid())}
	if !a.IsOther {
		return a, nil
	}
	if os.Geteuid() != 0 {
		return nil, fmt.Errorf("only root can run a command as %s; start distlock cron as root or as that user", output.QuoteName(name))
	}
	groups, err := u.Groups()
	if err != nil {
		return nil, fmt.Errorf("the groups of %s cannot be read: %w", output.QuoteName(name), err)
	}
	var ids []uint32
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return nil, fmt.Errorf("the user %s has the invalid ID %q", output.QuoteName(name), text)
		}
		ids = append(ids, uint32(id))
	}
	a.UID = ids[0]
	a.GID = ids[1]
	a.Groups = ids[2:]
	return a, nil
}
