package record

import (
	"context"
	"fmt"
	"strconv"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

var (
	_ driver.Portable      = locker{}
	_ driver.PortableClaim = (*hold)(nil)
	_ driver.Termed        = locker{}
	_ driver.Termed        = (*claimer)(nil)
	_ core.HoldBreaker     = (*Provider)(nil)
)

// Import implements driver.Portable.
func (l locker) Import(ctx context.Context, text string) (driver.Claim, error) {
	former, err := strconv.ParseUint(text, 36, 64)
	if err != nil {
		return nil, fmt.Errorf("%w: the text was exported by another backend", core.ErrInvalid)
	}
	h := l.hold(ctx)
	e, token := h.entry(), uint64(0)
	c := change{p: l.p, key: l.key, rank: newcomer, lease: true, doubt: &h.doubt, apply: func(s *state, t moment) (write bool) {
		s.name = l.long
		token, write = s.succeed(former, e, t)
		return write
	}}
	if h.from, err = c.do(ctx); err == nil && token == 0 {
		err = core.ErrLost
	}
	if err != nil {
		h.abandon() // A swap that got no reply may still arrive.
		return nil, err
	}
	h.token = token
	return h, nil
}
