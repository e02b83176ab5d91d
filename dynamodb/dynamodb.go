// Package dynamodb keeps locks, reader-writer locks and semaphores in a table of Amazon DynamoDB. It was
// tested on the emulator dynalite, and not on AWS.
//
// Each name is one item, which is read with strong consistency and written on the condition that its version
// is unchanged. Package [record] has the protocol. A hold ends when its lease is not renewed, whether its process has
// died, is paused or is cut off. The holder counts the lease from before its request, and so learns of the loss
// first. Fencing tokens come from the item's version, which begins at the server's time.
//
// The table must exist, with the partition key "pk" of type S and the sort key "sk" of type B. A provider never
// creates it: a process with the wrong region would get a table, and locks, of its own. Before its first write, a
// provider refuses a global table without strong consistency, and a server that ignores conditions.
//
// Check reports the facts "version", "table", "ttl" and "least_policy".
package dynamodb

import (
	"strings"
	"time"

	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/core/record"
)

// DefaultNamespace is the namespace of a provider that names none.
const DefaultNamespace = "distlock"

// New returns a provider for a table, given by its name or its ARN. It does no I/O, and its errors match
// [core.ErrInvalid]. opts may be nil; the defaults are those of [record.MeteredOptions], but Poll is 50 ms.
//
// The namespace separates applications that share the table. It has up to 255 letters, digits and characters of "_-.", and may be empty.
//
// The client is not changed, but its retries do not apply to the provider's requests. Its HTTP client must not repeat requests.
func New(client *sdk.Client, table, namespace string, opts *record.Options) (*record.Provider, error) {
	return newDriver().New(opts, func(record.Options) (record.Store, error) {
		if client == nil {
			return nil, errclass.Invalid("the client is nil; make one with NewFromConfig of the AWS SDK")
		}
		if err := checkNames(table, namespace); err != nil {
			return nil, err
		}
		return newStore(client, table, namespace), nil
	})
}

func newDriver() record.Driver[*record.Provider] {
	return record.Driver[*record.Provider]{
		Name:   "dynamodb",
		Syntax: lockurl.Scheme{Names: []string{"dynamodb"}},
		Common: commonOptions,
		Parse: func(u *lockurl.URL, common []lockurl.Param) (record.Connector, error) {
			t := new(target)
			return t.connect, t.parse(u, common)
		},
	}
}

// commonOptions lets waiters poll more often than in a bucket, because reads are cheap.
func commonOptions(o *record.Options) option.Set {
	return record.MeteredOptions(o).With(option.Poll(&o.Poll).WithDefault(50 * time.Millisecond))
}

func checkNames(table, namespace string) error {
	if name := tableName(table); len(name) < 3 || !isPlain(name) {
		return errclass.Invalid(`the name of the table must have 3 to 255 letters, digits and characters of "_-."; a server's address belongs in endpoint`)
	}
	if !isPlain(namespace) {
		return errclass.Invalid(`the namespace must have at most 255 letters, digits and characters of "_-."`)
	}
	return nil
}

// tableName returns the name of a table that may be given by its ARN.
func tableName(table string) string {
	if _, name, ok := strings.Cut(table, ":table/"); ok && strings.HasPrefix(table, "arn:") {
		return name
	}
	return table
}

// isPlain reports whether a name has no special meaning in a key, a policy or a shell.
func isPlain(name string) bool {
	return len(name) <= 255 && strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.") == ""
}
