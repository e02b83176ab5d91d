package server

import "context"

// This file has what package address and Check ask of a provider about failovers.

// History returns the master_replid of the server that a connection of the provider leads to.
func (p *Provider) History(ctx context.Context) (string, error) {
	call := p.Servers.Plain("", "info", "replication")
	if err := p.Servers.Call(ctx, call); err != nil {
		return "", err
	}
	info, _ := call.Result.(string)
	return InfoField(info, "master_replid"), nil
}

// FirstHistory returns the first master_replid that the provider has read with the settings, or "".
func (p *Provider) FirstHistory() string {
	p.settings.mu.Lock()
	defer p.settings.mu.Unlock()
	return p.settings.firstHistory
}

// MarkerKey returns the key of the marker of driver.Failover.
func (p *Provider) MarkerKey() string { return p.opts.Namespace + ":failover" }

// hasMarker reports whether a process is known to have used the option Failover in this namespace.
func (p *Provider) hasMarker(ctx context.Context) bool {
	return p.Servers.Call(ctx, p.Servers.Plain(p.MarkerKey(), "get", p.MarkerKey())) == nil
}

// HasSentinels reports whether a sentinel has subscribed to the server that ask sends a command to. After an
// error the result is false.
func HasSentinels(ask func(args ...any) (any, error)) bool {
	reply, _ := ask("pubsub", "numsub", "__sentinel__:hello")
	fields, _ := reply.([]any)
	if len(fields) != 2 {
		return false
	}
	subscribers, _ := fields[1].(int64)
	return subscribers > 0
}

// hasSentinels reports whether a sentinel is known to watch the provider's server.
func (p *Provider) hasSentinels(ctx context.Context) bool {
	return HasSentinels(func(args ...any) (any, error) {
		call := p.Servers.Plain("", args...)
		if err := p.Servers.Call(ctx, call); err != nil {
			return nil, err
		}
		return call.Result, nil
	})
}
