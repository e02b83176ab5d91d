package redlock

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// The error is permanent only if so many servers need an operator that the others are not a
// majority. In any case it wraps the error of each server.
func TestNoMajorityIsPermanentOnlyIfTooFewServersCanRecover(t *testing.T) {
	login, away := fmt.Errorf("wrong login: %w", fs.ErrPermission), errors.New("unreachable")
	l := &RedLock{explain: plainError, quorum: 2, peers: []*peer{{addr: "a"}, {addr: "b"}, {addr: "c"}}}
	for _, test := range []struct {
		errs []error
		vain bool
	}{
		{[]error{login, away, away}, false},
		{[]error{login, away, nil}, false},
		{[]error{login, login, away}, true},
		{[]error{login, login, login}, true},
		{[]error{away, away, away}, false},
	} {
		b := &ballotReplies{redlock: l, votes: make([]ballotVote, 3)}
		for i, err := range test.errs {
			if err != nil {
				b.votes[i] = ballotVote{state: failed, err: err}
			}
		}
		err := b.noMajority()
		if errors.Is(err, fs.ErrPermission) != test.vain || !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("%v: in vain %v, want %v", err, errors.Is(err, fs.ErrPermission), test.vain)
		}
		if !errors.Is(err, test.errs[0]) {
			t.Errorf("%v does not match what the first server said", err)
		}
	}
}
