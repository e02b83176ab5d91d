package file

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
)

// Scheme returns the scheme of the URLs file:///directory and, for a relative directory,
// file:directory. Their parameters set the fields of [Options]: mode (in octal), polling,
// poll_interval, check_interval, idle_files, handoff_count, handoff_for and single_host.
func Scheme() lockurl.Scheme { return lockurl.Scheme{Names: []string{"file"}, Parse: parseURL} }

// parseURL reads the directory and the options from a file: URL.
func parseURL(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
	const usage = "write file:///directory, or file:directory for a relative one"
	localhost := len(u.Hosts) == 1 && u.Hosts[0] == "localhost"
	otherHost := len(u.Hosts) > 0 && !localhost
	if u.User != nil || otherHost {
		return nil, lockurl.Invalid("file: URLs have no host; " + usage)
	}
	onlyHost := localhost && u.Path == "/"
	if u.Path == "" || onlyHost {
		return nil, lockurl.Invalid("the directory is missing; " + usage)
	}
	dir := filepath.FromSlash(u.Path)
	if runtime.GOOS == "windows" && len(u.Path) > 2 && u.Path[2] == ':' {
		dir = strings.TrimPrefix(dir, `\`) // of /C:/directory
	}
	o := Options{Owner: common.Owner, Observer: common.Observer}
	if err := u.Apply(option.Of(&o).Params(urlParams(&o)...)...); err != nil {
		return nil, err
	}
	return func(context.Context) (core.Provider, error) { return New(dir, &o) }, nil
}

// urlParams returns the URL's query parameters, each of which sets a field of o.
func urlParams(o *Options) []lockurl.Param {
	return []lockurl.Param{
		{Name: "mode", Set: func(value string) error {
			n, err := strconv.ParseUint(value, 8, 32)
			if err != nil || n > uint64(fs.ModePerm) {
				return errors.New("permissions in octal, such as 0660")
			}
			o.Mode = fs.FileMode(n)
			return nil
		}},
		lockurl.Bool("polling", &o.Polling),
		lockurl.Duration("poll_interval", &o.PollInterval),
		lockurl.Duration("check_interval", &o.CheckInterval),
		lockurl.Int("idle_files", &o.IdleFiles, 0, 1_000_000),
		lockurl.Int("handoff_count", &o.HandoffCount, 0, 1_000_000),
		lockurl.Duration("handoff_for", &o.HandoffFor),
		lockurl.Bool("single_host", &o.SingleHost),
	}
}
