// Package azblob keeps locks in a container of Azure Blob Storage.
//
// Each lock is one blob, and a hold is a lease in its content; Azure's own blob leases are not used. If the holder
// dies, is frozen or is cut off, its handle ends by its own clock before anybody else gets the lock. Fencing tokens are
// versions of the blob's record. Packages [record] and [bucket] have the protocol.
//
// The package is tested with Azurite, and not with Azure itself.
package azblob

import (
	"cmp"
	"context"
	"os"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"

	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// Open returns a provider for a URL, whose parameters override opts:
//
//	azblob://[account:key@]container/prefix?storage_account=name&endpoint=https://host
//
// The container must exist. Nil options are the defaults of [record.MeteredOptions]. The default account is
// AZURE_STORAGE_ACCOUNT. The login is the first of: the key in the URL, AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN, and
// azidentity's DefaultAzureCredential. The two variables are ignored if AZURE_STORAGE_ACCOUNT names another account.
func Open(ctx context.Context, url string, opts *record.Options) (*record.Provider, error) {
	return newDriver(nil).Open(ctx, url, opts)
}

// OpenWith is [Open] with the program's own credential. If that is nil, it is the same as Open.
func OpenWith(ctx context.Context, url string, credential azcore.TokenCredential, opts *record.Options) (*record.Provider, error) {
	return newDriver(credential).Open(ctx, url, opts)
}

// Scheme returns the scheme of the URLs that [Open] accepts.
func Scheme() lockurl.Scheme { return newDriver(nil).Scheme() }

func newDriver(credential azcore.TokenCredential) record.Driver[*record.Provider] {
	parse := func(u *lockurl.URL, common []lockurl.Param) (record.Connector, error) {
		account := u.User.Username()
		key, _ := u.User.Password()
		if u.User != nil && key == "" {
			return nil, lockurl.Invalid("write azblob://ACCOUNT:KEY@container, or azblob://container?storage_account=ACCOUNT")
		}
		place, err := bucket.ParseURL(u, append(common, lockurl.Text("storage_account", &account))...)
		return func(context.Context, record.Options) (record.Store, error) {
			b, err := newBlobs(place, account, key, credential)
			if err != nil {
				return nil, err
			}
			return bucket.NewStore(b, b.place, 0), nil
		}, err
	}
	return record.Driver[*record.Provider]{Name: "azblob", Syntax: lockurl.Scheme{Names: []string{"azblob"}}, Parse: parse, Common: record.MeteredOptions}
}

func newBlobs(place bucket.Place, account, key string, credential azcore.TokenCredential) (_ *blobs, err error) {
	defaultAccount := os.Getenv("AZURE_STORAGE_ACCOUNT")
	account = cmp.Or(account, defaultAccount)
	signature := ""
	if credential == nil && cmp.Or(defaultAccount, account) == account {
		key = cmp.Or(key, os.Getenv("AZURE_STORAGE_KEY"))
		signature = os.Getenv("AZURE_STORAGE_SAS_TOKEN")
	}
	needsAccount := place.Endpoint == "" || key != ""
	if valid := account != "" && strings.Trim(account, "abcdefghijklmnopqrstuvwxyz0123456789") == ""; needsAccount && !valid {
		return nil, lockurl.Invalid("set storage_account in the URL, or AZURE_STORAGE_ACCOUNT, to a name of lower-case letters and digits")
	}
	place.Endpoint = cmp.Or(place.Endpoint, "https://"+account+".blob.core.windows.net")
	b := &blobs{place: place, account: account, client: bucket.NewClient()}
	switch {
	case key != "" && credential != nil:
		err = lockurl.Invalid("give either a key in the URL or a credential")
	case key != "":
		b.login, err = newSharedKey(account, key)
	case signature != "":
		b.login, err = newAccessSignature(signature)
	case strings.HasPrefix(place.Endpoint, "http:"):
		err = lockurl.Invalid("tokens are sent only to an endpoint with https:; for an emulator, set AZURE_STORAGE_KEY")
	default:
		b.login = newTokens(credential, b.client)
	}
	return b, err
}
