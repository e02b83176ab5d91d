package redis

import (
	"errors"
	"testing"

	"github.com/distlock/distlock-go/redis/internal/server"
)

// A fakeReplyError is an error reply from a server.
type fakeReplyError string

func (e fakeReplyError) Error() string { return string(e) }
func (e fakeReplyError) RedisError()   {}

func TestErrorReasons(t *testing.T) {
	for text, want := range map[string]Trouble{
		"NOAUTH Authentication required.":                                   WrongLogin,
		"NOPERM this user has no permissions to run the 'eval' command":     NoPermission,
		"READONLY You can't write against a read only replica.":             ReadOnly,
		"LOADING Redis is loading the dataset in memory":                    Loading,
		"OOM command not allowed when used memory > 'maxmemory'.":           OutOfMemory,
		"MISCONF Redis is configured to save RDB snapshots":                 NotSaving,
		"BUSY Redis is busy running a script.":                              ScriptRuns,
		"CLUSTERDOWN The cluster is down":                                   ClusterDown,
		"TRYAGAIN Multiple keys request during rehashing of slot":           ClusterDown,
		"MASTERDOWN Link with MASTER is down":                               ReadOnly,
		"NOREPLICAS Not enough good replicas to write.":                     NoReplicas,
		"UNBLOCKED force unblock from blocking operation":                   NoReplicas,
		"WRONGTYPE Operation against a key holding the wrong kind of value": WrongType,
		"MOVED 3999 127.0.0.1:6381":                                         WrongMode,
		"CROSSSLOT Keys in request don't hash to the same slot":             WrongMode,
		"ERR something else":                                                Refused,
	} {
		got, ok := errors.AsType[*TroubleError](server.Explainer(explain).Diagnose(fakeReplyError(text)))
		if !ok || got.Trouble != want {
			t.Errorf("%q is taken for %v, want %v", text, got, want)
		}
	}
	if got, ok := errors.AsType[*TroubleError](server.Explainer(explain).Diagnose(errors.New("EOF"))); !ok || got.Trouble != Unreachable {
		t.Errorf("a missing reply is classified as %v", got)
	}
}
