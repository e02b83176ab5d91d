// Package web is the HTTP server of distlock serve: the status page, the metrics and the probe.
package web

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/status"
)

// Options configure a server.
type Options struct {
	// Hosts are the names that requests may have in their Host header, beside those of loopback.
	Hosts []string

	Interval       time.Duration // see status.NewCache
	BilledInterval time.Duration // see status.Cache
	Timeout        time.Duration // that of the source

	Lines func() status.Lines // of the runner that serves the page, or nil
	Ready func() bool         // whether that runner has loaded a crontab; nil counts as true
}

func (o Options) lines() status.Lines {
	if o.Lines == nil {
		return nil
	}
	return o.Lines()
}

// CheckHosts returns an error if one of the Hosts of the options can match no request.
func CheckHosts(hosts []string) error {
	for _, host := range hosts {
		if hostOf(host) == "" || strings.ContainsAny(host, "/* ") {
			return fmt.Errorf("--allow-host is %q; it must be one name or address, such as jobs.example.com", host)
		}
	}
	return nil
}

// Serve answers the requests of a listener until ctx ends, and closes the listener.
func Serve(ctx context.Context, listener net.Listener, source *status.Source, opts Options) error {
	cache := status.NewCache(source, opts.Interval)
	cache.BilledInterval = opts.BilledInterval
	defer cache.Close()
	addr, _ := netip.ParseAddrPort(listener.Addr().String())
	server := &http.Server{
		Handler:           newHandler(cache, opts, addr.Addr().IsLoopback()),
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: 10 * time.Second,
		ReadTimeout:       opts.Timeout + 30*time.Second, // It would also end the context of a request that waits.
		WriteTimeout:      opts.Timeout + 30*time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    64 << 10,
	}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return errors.Join(err, server.Close())
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	if server.Shutdown(grace) != nil {
		return server.Close()
	}
	return nil
}

// newHandler returns the handler of all paths.
//
// A site that the operator visits can point its own name at 127.0.0.1, and then read what a server on
// loopback answers. Such a request has that name in its Host header, so the handler checks the header.
func newHandler(cache *status.Cache, opts Options, onLoopback bool) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", newPage(cache, opts))
	mux.Handle("GET /metrics", &metrics{cache: cache, lines: opts.lines})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		if opts.Ready != nil && !opts.Ready() {
			http.Error(w, "no job could be loaded; the log says why", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		// A probe asks for the address of a container, and learns nothing.
		if (onLoopback || len(opts.Hosts) > 0) && r.URL.Path != "/healthz" && !allowed(hostOf(r.Host), opts.Hosts) {
			http.Error(w, "distlock serve does not answer requests for this host; use localhost, or name the host with --allow-host", http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func allowed(host string, hosts []string) bool {
	addr, _ := netip.ParseAddr(host)
	return host == "localhost" || addr.IsLoopback() || slices.ContainsFunc(hosts, func(h string) bool { return hostOf(h) == host })
}

// hostOf returns the name or address in a Host header, in a form that can be compared.
func hostOf(header string) string {
	if host, _, err := net.SplitHostPort(header); err == nil {
		header = host
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(header, "[]"), "."))
}

// metrics serves /metrics. It encodes each snapshot once, and keeps the result compressed: 10,000 jobs have
// 60,000 series, and the memory for those must not grow with the number of scrapers.
type metrics struct {
	cache *status.Cache
	lines func() status.Lines

	mu      sync.Mutex
	of      *status.Snapshot
	gzipped []byte
}

func (m *metrics) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	view := m.cache.View(r.Context())
	if view.Pending { // The backend is neither down, nor are its jobs known.
		http.Error(w, "the backend is still being read", http.StatusServiceUnavailable)
		return
	}
	gzipped, err := m.encode(view.Snapshot)
	var body io.Reader = bytes.NewReader(gzipped)
	switch {
	case err != nil:
	case strings.Contains(r.Header.Get("Accept-Encoding"), "gzip"):
		w.Header().Set("Content-Encoding", "gzip")
	default:
		body, err = gzip.NewReader(body)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", status.MetricsType)
	w.Header().Set("Vary", "Accept-Encoding")
	_, _ = io.Copy(w, body) // The client has gone.
}

func (m *metrics) encode(s *status.Snapshot) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.of != s {
		var b bytes.Buffer
		z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed) // The level is valid.
		if err := errors.Join(s.WriteMetrics(z), m.lines().WriteMetrics(z), z.Close()); err != nil {
			return nil, err
		}
		m.of, m.gzipped = s, b.Bytes()
	}
	return m.gzipped, nil
}
