package gcs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
)

// objects implements bucket.Bucket on the JSON API. A tag is a generation, because writes have no condition on ETags.
type objects struct {
	place  bucket.Place
	client *bucket.Client
	tokens *bucket.Tokens // nil for an emulator
}

const leastPolicy = "storage.objects.get, create, delete and list on the bucket, as in roles/storage.objectUser"

// Close implements bucket.Bucket.
func (b *objects) Close() {
	if b.tokens != nil {
		b.tokens.Close()
	}
	b.client.Close()
}

func (b *objects) bucketPath() string { return "/storage/v1/b/" + b.place.Bucket }

func (b *objects) objectPath(path string) string {
	return b.bucketPath() + "/o/" + url.PathEscape(path)
}

// send returns an error unless the status is 2xx, and the reply if it is complete.
func (b *objects) send(ctx context.Context, method, target, contentType string, body []byte) (r bucket.Reply, err error) {
	req, err := http.NewRequestWithContext(ctx, method, b.place.Endpoint+target, bytes.NewReader(body))
	if err != nil {
		return r, err
	}
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	if b.tokens == nil {
		r, err = b.client.Fetch(req)
	} else {
		r, err = b.tokens.Fetch(b.client, req)
	}
	if err != nil {
		return bucket.Reply{}, err
	}
	if r.Status < http.StatusMultipleChoices {
		return r, nil
	}
	f := parseError(r)
	if err = f.classify(r); errors.Is(err, bucket.ErrCondition) {
		return r, err
	}
	return r, bucket.WithMessage(err, f.message, r.Request)
}

// A failure is what Cloud Storage says of an error. It is zero for the reply of any other web server.
type failure struct {
	code    int    // the status, in an error of the JSON API
	reason  string // the service's name for the error
	message string // may quote credentials
}

func parseError(r bucket.Reply) failure {
	var body struct {
		Error struct {
			Code    int
			Message string
			Errors  []struct{ Reason string }
		}
	}
	if json.Unmarshal(r.Body, &body) != nil && r.Header.Get("X-Guploader-Uploadid") != "" {
		return failure{message: html.UnescapeString(string(r.Body))} // The errors of downloads are text.
	}
	f := failure{code: body.Error.Code, message: body.Error.Message}
	if len(body.Error.Errors) > 0 {
		f.reason = body.Error.Errors[0].Reason
	}
	return f
}

// classify returns the error for a reply, without its message.
func (f failure) classify(r bucket.Reply) error {
	// A policy of the organization may have the reason conditionNotMet too.
	byPolicy := f.reason == "orgPolicyConstraintFailed" || bytes.Contains(r.Body, []byte("constraints/"))
	err := bucket.StatusError(r.Status, f.reason, "check the credentials, and that they have "+leastPolicy)
	// The message about a missing role names a permission.
	otherDenial := r.Status == http.StatusForbidden && !strings.Contains(f.message, "storage.objects.")
	switch {
	case r.Status == http.StatusPreconditionFailed && byPolicy:
		return errclass.New(core.Refused, errors.New("the server replied 412: a policy of the organization forbids the request"),
			"does it require a default encryption key for the bucket?")
	case r.Status == http.StatusPreconditionFailed:
		return bucket.ErrCondition
	case r.Status == http.StatusConflict, r.Status == http.StatusGone: // A concurrent change, or an upload that broke off inside the service.
		return errclass.New(core.NotReady, fmt.Errorf("the server replied %d %s", r.Status, http.StatusText(r.Status)), "")
	case f.message == "":
		return err
	case otherDenial && strings.Contains(f.message, "scope"):
		return bucket.WithFix(err, "give the VM or the token the access scope devstorage.read_write, or cloud-platform")
	case strings.Contains(strings.ToLower(f.message), "requester pays"):
		return bucket.WithFix(err, "use a bucket without Requester Pays")
	case otherDenial, r.Status == http.StatusBadRequest: // Neither the role nor the endpoint is to blame.
		return bucket.WithFix(err, "")
	}
	return err
}

// isMissing reports whether Cloud Storage, and not just any web server, says that an object does not exist. Only the
// text tells that from a missing bucket. If the text changes, the first write reports the missing bucket.
func (b *objects) isMissing(r bucket.Reply) bool {
	switch {
	case r.Status != http.StatusNotFound:
		return false
	case bytes.Contains(r.Body, []byte("No such object")):
		return true
	case bytes.Contains(r.Body, []byte("specified bucket does not exist")):
		return false
	}
	fromEmulator := b.tokens == nil && string(r.Body) == "Not Found\n"
	return fromEmulator || parseError(r).code == http.StatusNotFound || r.Header.Get("X-Guploader-Uploadid") != ""
}

// decode parses a reply. Its error is transient, because a write may have happened.
func decode(r bucket.Reply, into any) error {
	if json.Unmarshal(r.Body, into) != nil {
		return errclass.New(core.NotReady, errors.New("the reply is not from Cloud Storage"), "check the endpoint")
	}
	return nil
}

// Get implements bucket.Bucket.
func (b *objects) Get(ctx context.Context, path string) (bucket.Object, error) {
	r, err := b.send(ctx, http.MethodGet, b.objectPath(path)+"?alt=media", "", nil)
	o := bucket.ObjectOf(r.Header)
	if b.isMissing(r) {
		return o, nil
	} else if err != nil {
		return o, err
	}
	o.Tag = r.Header.Get("X-Goog-Generation")
	if o.Tag == "" {
		return o, errclass.New(core.Misconfigured, errors.New("the reply has no generation"), "check the endpoint, and any proxy in front of it")
	}
	o.Body = r.Body
	return o, nil
}

// Put implements bucket.Bucket. Only a multipart upload can set Cache-Control, without which the reads of a public
// bucket would be cached.
func (b *objects) Put(ctx context.Context, path, tag string, body []byte) (bucket.Object, error) {
	metadata, _ := json.Marshal(map[string]string{"name": path, "cacheControl": "no-store"}) // Strings cannot fail.
	boundary := rand.Text()
	parts := fmt.Appendf(nil, "--%[1]s\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n%[2]s\r\n"+
		"--%[1]s\r\nContent-Type: application/octet-stream\r\n\r\n%[3]s\r\n--%[1]s--\r\n", boundary, metadata, body)
	query := url.Values{"uploadType": {"multipart"}, "name": {path}, "ifGenerationMatch": {cmp.Or(tag, "0")}}
	r, err := b.send(ctx, http.MethodPost, "/upload"+b.bucketPath()+"/o?"+query.Encode(), "multipart/related; boundary="+boundary, parts)
	if tag != "" && b.isMissing(r) {
		return bucket.Object{}, bucket.ErrCondition
	}
	var written struct{ Generation string }
	err = cmp.Or(err, decode(r, &written))
	o := bucket.ObjectOf(r.Header)
	o.Tag = written.Generation
	return o, err
}

// Delete implements bucket.Bucket.
func (b *objects) Delete(ctx context.Context, path, tag string) error {
	r, err := b.send(ctx, http.MethodDelete, b.objectPath(path)+"?ifGenerationMatch="+url.QueryEscape(tag), "", nil)
	if b.isMissing(r) {
		return bucket.ErrCondition
	}
	return err
}

// List implements bucket.Bucket.
func (b *objects) List(ctx context.Context, prefix, cursor string) (page []bucket.Entry, next string, err error) {
	query := url.Values{"prefix": {prefix}, "fields": {"items(name,size,updated),nextPageToken"}}
	if cursor != "" {
		query.Set("pageToken", cursor)
	}
	var listing struct {
		Items []struct {
			Name    string
			Size    int64 `json:",string"`
			Updated time.Time
		}
		NextPageToken string
	}
	r, err := b.send(ctx, http.MethodGet, b.bucketPath()+"/o?"+query.Encode(), "", nil)
	if err = cmp.Or(err, decode(r, &listing)); err != nil {
		return nil, "", err
	}
	for _, o := range listing.Items {
		page = append(page, bucket.Entry{Path: o.Name, Size: o.Size, Modified: o.Updated})
	}
	return page, listing.NextPageToken, nil
}

// Examine implements bucket.Bucket, with the facts "least_policy", "versioning", "lifecycle" and "soft_delete".
func (b *objects) Examine(ctx context.Context, prefix string, report *core.Report) {
	report.Facts["least_policy"] = leastPolicy
	var s settings
	r, err := b.send(ctx, http.MethodGet, b.bucketPath(), "", nil)
	if err = cmp.Or(err, decode(r, &s)); err != nil {
		report.Facts["versioning"] = "unknown"
		report.Facts["lifecycle"] = fmt.Sprintf("unknown (%v); the check needs storage.buckets.get", core.Explain(err).Err)
		return
	}
	s.examine(prefix, report)
}
