package memory

import (
	"context"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
)

// Scheme returns the scheme of the URL mem:, whose only parameters are the common ones in [Options]; see [option.All].
// Each provider that it opens has locks of its own.
func Scheme() lockurl.Scheme { return lockurl.Scheme{Names: []string{"mem"}, Parse: parseURL} }

func parseURL(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
	if u.User != nil || len(u.Hosts) > 0 || u.Path != "" {
		return nil, lockurl.Invalid("mem: takes neither a host nor a path: its locks are in this process and no other")
	}
	o := Options{Owner: common.Owner, Observer: common.Observer}
	if err := u.Apply(option.Of(&o).Params()...); err != nil {
		return nil, err
	}
	return func(context.Context) (core.Provider, error) { return New(&o) }, nil
}
