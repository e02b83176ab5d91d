package session

import (
	"context"
	"math"
	"strconv"
)

// UnknownHeadroom is Facts.Headroom if the connection has not counted the others, or may not.
const UnknownHeadroom = math.MaxInt32

type headroomKey struct{}

// WithHeadroom returns a context under which a new connection reads Facts.Headroom with its other facts. That takes
// no round trip, but costs the server a millisecond or two, which other logins need not pay.
func WithHeadroom(ctx context.Context) context.Context {
	return context.WithValue(ctx, headroomKey{}, true)
}

func wantsHeadroom(ctx context.Context) bool { return ctx.Value(headroomKey{}) != nil }

// parseHeadroom reads the result of headroomSQL.
func parseHeadroom(column []byte) int {
	headroom, err := strconv.Atoi(string(column))
	if err != nil {
		return UnknownHeadroom
	}
	return headroom
}
