package driver

import (
	"strconv"

	"github.com/distlock/distlock-go/core"
)

// GreatestFenceSQL returns, in every dialect, the resource and the token of the row of distlock_fence with the greatest token.
const GreatestFenceSQL = `SELECT resource, token FROM distlock_fence ORDER BY token DESC LIMIT 1`

// FenceKey returns the key of distlock_fence.
func FenceKey() UniqueKey { return UniqueKey{Table: "distlock_fence", Column: "id", Order: "token"} }

// CompareFence adds the fact "fence" to a report, and a warning if [Fence] would refuse new holders. greatest is the result of
// [GreatestFenceSQL], and next a token from after that query, which is greater unless tokens have gone back.
func CompareFence(r *core.Report, greatest FenceRow, next uint64) {
	stored, _ := strconv.ParseUint(greatest.Token, 10, 64) // The table may be empty.
	if stored <= next {
		r.Facts["fence"] = "no token in distlock_fence is ahead of this backend"
		return
	}
	r.Facts["fence"] = "distlock_fence is ahead of this backend"
	r.Warnf(`Fence refuses new holders: "%s" was fenced with the token %d, and new tokens are at about %d. Unless the locks of that resource are on another backend, `+
		"or the program adds an offset, tokens have gone back, as after a restore: stop the processes that held locks before that, and then run:\n"+
		"DELETE FROM distlock_fence WHERE token > '%020d';", greatest.Resource, stored, next, next)
}
