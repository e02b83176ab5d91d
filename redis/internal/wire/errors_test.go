package wire

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
)

// A serverError is an error reply from a server.
type serverError string

func (e serverError) Error() string { return string(e) }
func (e serverError) RedisError()   {}

// The error of a command in a script has the same prefix as outside a script, and a missing
// permission is recognized in the wording of every server version.
func TestErrorsInScripts(t *testing.T) {
	s := &Script{Source: "local a\nredis.call('GET', KEYS[1])\n"}
	const six = "ERR Error running script (call to f_0123456789abcdef0123456789abcdef01234567): @user_script:2: "
	for text, want := range map[string]string{
		"WRONGTYPE Operation against a key holding the wrong kind of value script: 01, on @user_script:2.":                     "WRONGTYPE",
		six + "WRONGTYPE Operation against a key holding the wrong kind of value ":                                             "WRONGTYPE",
		six + "@user_script: 2: -READONLY You can't write against a read only replica. ":                                       "READONLY",
		six + "-OOM command not allowed when used memory > 'maxmemory'. ":                                                      "OOM",
		six + "The user executing the script can't run this command or subcommand ":                                            "",
		"ERR The user executing the script can't run this command or subcommand script: 01, on @user_script:2.":                "",
		"ERR ACL failure in script: User u has no permissions to run the 'get' command script: 01, on @user_script:2.":         "",
		"ERR ACL failure in script: No permissions to access one of the keys used as arguments script: 01, on @user_script:2.": "",
	} {
		err := explainRefusal(s, normalizeScriptError(serverError(text)))
		switch {
		case want != "":
			if !goredis.HasErrorPrefix(err, want) || IsPermissionError(err) {
				t.Errorf("%q becomes %q, want one that begins with %s", text, err, want)
			}
		case !IsPermissionError(err) || !strings.Contains(err.Error(), "no permission for GET") || !MaybeExecuted(err):
			t.Errorf("%q becomes %q, unsure: %v; want the command, and that a part may have been done", text, err, MaybeExecuted(err))
		}
	}
}

// The error names a command that scripts may not call, for each server's wording.
func TestUnsupportedCommandsInScripts(t *testing.T) {
	s := &Script{Source: "local a\nredis.call('TIME')\n"}
	for _, text := range []string{
		"ERR This Redis command is not allowed from script script: 01, on @user_script:2.",
		"ERR This Valkey command is not allowed from script script: 01, on @user_script:2.",
		"ERR Unknown command called from script script: 01, on @user_script:2.",
		"ERR Error running script (call to f_01): @user_script:2: @user_script: 2: Unknown Redis command called from Lua script",
	} {
		err := explainRefusal(s, normalizeScriptError(serverError(text)))
		if !IsUnsupported(err) || IsPermissionError(err) || MaybeExecuted(err) || !strings.Contains(err.Error(), "scripts call TIME") {
			t.Errorf("%q becomes %q", text, err)
		}
	}
}

// A call that was never sent was not executed, unless an earlier request of it was sent.
func TestAnUnsentCallWasNotExecuted(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	for _, err := range []error{errNotSent, refused, goredis.ErrPoolTimeout, goredis.ErrClosed} {
		if MaybeExecuted(err) {
			t.Errorf("%v: an unsent call is not distinguished from one without a reply", err)
		}
		if !errors.Is(err, errNotSent) && !MaybeExecuted(driver.WithKind(err, errEarlierSent)) {
			t.Errorf("%v: the request before it is forgotten", err)
		}
	}
	for _, err := range []error{io.EOF, &net.OpError{Op: "read", Err: errors.New("connection reset")}} {
		if !MaybeExecuted(err) {
			t.Errorf("%v: MaybeExecuted is false", err)
		}
	}
}
