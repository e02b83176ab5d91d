//go:build unix

package backends

import (
	"context"
	"fmt"
	"net/http"
	"strings"
)

// createBuckets creates a bucket for each place that exists. Its name begins with "test-", because short names are not valid.
func (d *Deployment) createBuckets(c Config, create func(name string) error) error {
	if err := create("test-" + d.Place); err != nil || !c.Lenient {
		return err
	}
	return create("test-" + MissingPlace)
}

// request sends an HTTP request to the first server, and expects a success.
func (d *Deployment) request(ctx context.Context, method, path string, header http.Header, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+d.Addrs[0]+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = header
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s %s: %s", method, path, resp.Status)
	}
	return nil
}
