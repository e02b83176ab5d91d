package server

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A holder that dies on a server that evicts leaves a key without a TTL, the guard of its object.
// The next acquire of that name removes the key. For the other names, one
// provider of the namespace in each lease scans a part of every master, and stores where it has
// stopped. Nothing depends on a sweep, so its errors are ignored, and Check warns if SCAN is not
// permitted. Close waits for a sweep, because some namespaces have only short-lived processes.
// The guards of exported holds can be too many for a scan; see exportSweeper.
const (
	sweepPages = 10 // of scanPage keys
	sweepTime  = time.Second
)

// sweep scans a part of every master for eviction guards that dead holders have left, and removes them, unless
// another provider has just done so. Nothing depends on a sweep, so errors are ignored.
func (p *Provider) sweep() {
	ctx, cancel := context.WithTimeout(context.Background(), sweepTime)
	defer cancel()
	if !p.takeSweepTurn(ctx) {
		return
	}
	masters, _ := p.Servers.Masters(ctx)
	var all sync.WaitGroup
	for _, client := range masters {
		all.Go(func() { p.sweepServer(ctx, client) })
	}
	all.Wait()
}

// takeSweepTurn reports whether this provider may sweep now. The providers of a namespace take turns by SET NX. A
// server that is out of memory refuses that command, and is swept all the same.
func (p *Provider) takeSweepTurn(ctx context.Context) bool {
	key := p.opts.Namespace + ":sweep:turn"
	ttl := min(p.opts.Lease, settingsInterval)
	err := p.Servers.Call(ctx, p.Servers.Plain(key, "set", key, p.id, "nx", "px", ttl.Milliseconds()))
	return err == nil || goredis.IsOOMError(err)
}

// sweepServer continues the sweep of one master where the last one, of any process, has stopped. A hash has the
// SCAN cursor of each master whose scan is unfinished. Errors are ignored.
func (p *Provider) sweepServer(ctx context.Context, client *goredis.Client) {
	began := time.Now()
	hash := p.opts.Namespace + ":sweep:cursors"
	field := ""
	if p.Servers.Clustered() {
		field = client.Options().Addr
	}
	cursor := "0"
	load := p.Servers.Plain(hash, "hget", hash, field)
	if p.Servers.Call(ctx, load) == nil {
		cursor, _ = load.Result.(string)
	}

	cursor = p.sweepFrom(ctx, client, cursor, began)

	if cursor != "0" {
		_ = p.Servers.Call(ctx, p.Servers.Plain(hash, "hset", hash, field, cursor))
		return
	}
	hadStoredCursor := load.IsDone() && load.Err == nil
	if hadStoredCursor {
		_ = p.Servers.Call(ctx, p.Servers.Plain(hash, "hdel", hash, field))
	}
}

// sweepFrom removes the guards of dead holders from up to sweepPages pages of SCAN, and returns the cursor for the
// next sweep. It stops half of sweepTime after began, which leaves time to store that cursor.
func (p *Provider) sweepFrom(ctx context.Context, client *goredis.Client, cursor string, began time.Time) string {
	for range sweepPages {
		keys, next, err := p.scan(ctx, client, cursor, "")
		if err != nil {
			return "0" // The cursor may be wrong, so the next sweep starts again.
		}
		cursor = next
		_, _, _ = p.removeGuards(ctx, keys)
		if cursor == "0" || time.Since(began) > sweepTime/2 {
			break
		}
	}
	return cursor
}

// Sweep looks at all keys of every master, and returns how many guards it has removed.
func (p *Provider) Sweep(ctx context.Context) (removed int, err error) {
	err = p.scanAll(ctx, "", func(keys []string) error {
		n, _, err := p.removeGuards(ctx, keys)
		removed += n
		return err
	})
	return removed, err
}

// removeGuards removes those of the keys that are eviction guards of dead holders, and returns their number. gone
// has the guards that no longer exist, whoever has removed them. An error does not stop the work on other keys.
func (p *Provider) removeGuards(ctx context.Context, keys []string) (removed int, gone []string, lastErr error) {
	var calls []*wire.Call
	sweepScript := p.Constants.Unguarded("sweep")
	for _, key := range keys {
		if strings.HasSuffix(key, script.GuardSuffix) {
			calls = append(calls, p.Servers.Script(sweepScript, []string{key, script.ScratchKey(key)}))
		}
	}
	p.Servers.Send(calls...)
	for _, call := range calls {
		if err := call.Wait(ctx); err != nil {
			lastErr = err
			continue
		}
		// The script replies 1 if it has removed the guard, 0 if there was none, and -1 if a hold still lasts.
		if deleted := call.Int(); deleted >= 0 {
			removed += int(deleted)
			gone = append(gone, call.Keys[0])
		}
	}
	return removed, gone, lastErr
}

// scanPage is how many keys one SCAN looks at.
const scanPage = 1000

// scan returns the keys of one page of a server that may belong to objects whose names have that
// prefix, and the next cursor, which is "0" at the end or with an error.
func (p *Provider) scan(ctx context.Context, client *goredis.Client, cursor, prefix string) (keys []string, next string, err error) {
	// A hook of the user's client may add a prefix to keys. If the pattern also matches keys of
	// another namespace, their names are then looked up in this one.
	pattern := p.space.Pattern(prefix)
	if !p.Servers.OwnsClient {
		pattern = "*" + pattern
	}
	page, err := p.Servers.Command(ctx, client, "scan", cursor, "match", pattern, "count", scanPage)
	found := page.Reply().List(1)
	for at := range found {
		keys = append(keys, p.space.Unprefixed(found.Text(at)))
	}
	return keys, cmp.Or(page.Reply().Text(0), "0"), err
}

// scanAll calls each for every page of keys with the prefix, on all masters, until there is an error.
func (p *Provider) scanAll(ctx context.Context, prefix string, each func(keys []string) error) error {
	masters, err := p.Servers.Masters(ctx)
	if err != nil {
		return p.explain.DiagnoseContext(ctx, err)
	}
	for _, client := range masters {
		if err := p.scanServer(ctx, client, prefix, each); err != nil {
			return p.explain.DiagnoseContext(ctx, err)
		}
	}
	return nil
}

// scanServer calls each for every page of keys with the prefix on one server, until there is an error.
func (p *Provider) scanServer(ctx context.Context, client *goredis.Client, prefix string, each func([]string) error) error {
	cursor := "0" // SCAN begins and ends with this cursor.
	for {
		keys, next, err := p.scan(ctx, client, cursor, prefix)
		if err != nil {
			return err
		}
		if err := each(keys); err != nil {
			return err
		}
		if next == "0" {
			return nil
		}
		cursor = next
	}
}
