package record

// SetLimits lowers the bounds on the watches and the cache of a provider that has not been used yet.
func SetLimits(p *Provider, watches, cached int) { p.watches.limit, p.cache.limit = watches, cached }

// Cached returns the number of cached records.
func Cached(p *Provider) int {
	p.cache.mu.Lock()
	defer p.cache.mu.Unlock()
	return len(p.cache.records)
}

// Waiting returns how many things the provider keeps in memory for waiters. It is for finding leaks.
func Waiting(p *Provider) (n int) {
	for range p.waiters.wakeups.Range {
		n++
	}
	p.waiters.mu.Lock()
	n += len(p.waiters.overflow)
	p.waiters.mu.Unlock()
	p.watches.mu.Lock()
	defer p.watches.mu.Unlock()
	return n + len(p.watches.byKey)
}
