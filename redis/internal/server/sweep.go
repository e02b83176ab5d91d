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

func (p *Provider) sweep() {
	ctx, cancel := context.WithTimeout(context.Background(), sweepTime)
	defer cancel()
	turn := p.opts.Namespace + ":sweep:turn"
	err := p.Servers.Call(ctx, p.Servers.Plain(turn, "set", turn, p.id, "nx", "px", min(p.opts.Lease, settingsInterval).Milliseconds()))
	if err != nil && !goredis.IsOOMError(err) {
		return
	}
	masters, _ := p.Servers.Masters(ctx)
	var all sync.WaitGroup
	for _, client := range masters {
		all.Go(func() { p.sweepServer(ctx, client) })
	}
	all.Wait()
}

func (p *Provider) sweepServer(ctx context.Context, client *goredis.Client) {
	begun := time.Now()
	cursors, server := p.opts.Namespace+":sweep:cursors", ""
	if p.Servers.Clustered() {
		server = client.Options().Addr
	}
	cursor, last := "0", p.Servers.Plain(cursors, "hget", cursors, server)
	if p.Servers.Call(ctx, last) == nil {
		cursor, _ = last.Result.(string)
	}
	for range sweepPages {
		keys, next, err := p.scan(ctx, client, cursor, "")
		if cursor = next; err != nil {
			break // The cursor may be wrong, so the next sweep starts again.
		}
		_, _, _ = p.removeGuards(ctx, keys)
		if cursor == "0" || time.Since(begun) > sweepTime/2 {
			break
		}
	}
	switch {
	case cursor != "0":
		_ = p.Servers.Call(ctx, p.Servers.Plain(cursors, "hset", cursors, server, cursor))
	case last.IsDone() && last.Err == nil:
		_ = p.Servers.Call(ctx, p.Servers.Plain(cursors, "hdel", cursors, server))
	}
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

// removeGuards removes those of the keys that are guards of dead holders, and returns their number.
// gone has the guards that no longer exist, whoever has removed them.
func (p *Provider) removeGuards(ctx context.Context, keys []string) (removed int, gone []string, err error) {
	var calls []*wire.Call
	remove := p.Constants.Unguarded("sweep")
	for _, key := range keys {
		if strings.HasSuffix(key, script.GuardSuffix) {
			calls = append(calls, p.Servers.Script(remove, []string{key, script.ScratchKey(key)}))
		}
	}
	p.Servers.Send(calls...)
	for _, c := range calls {
		if failed := c.Wait(ctx); failed != nil {
			err = failed
		} else if n, _ := c.Result.(int64); n >= 0 {
			removed += int(n)
			gone = append(gone, c.Keys[0])
		}
	}
	return removed, gone, err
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
	for _, client := range masters {
		for cursor, more := "0", true; more && err == nil; more = cursor != "0" {
			var keys []string
			if keys, cursor, err = p.scan(ctx, client, cursor, prefix); err == nil {
				err = each(keys)
			}
		}
	}
	return p.explain.DiagnoseContext(ctx, err)
}
