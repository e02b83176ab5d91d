package azblob

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
)

// blobs implements bucket.Bucket on the REST API.
type blobs struct {
	place   bucket.Place
	account string // or ""
	client  *bucket.Client
	login   login
}

const (
	apiVersion  = "2023-11-03"
	leastPolicy = "the role Storage Blob Data Contributor on the container, or a SAS with the permissions rwdl"
)

// Close implements bucket.Bucket.
func (b *blobs) Close() {
	if tokens, ok := b.login.(*bucket.Tokens); ok {
		tokens.Close()
	}
	b.client.Close()
}

func blobPath(path string) string { return "/" + strings.ReplaceAll(url.PathEscape(path), "%2F", "/") }

func encodeQuery(query url.Values) string { return strings.ReplaceAll(query.Encode(), "+", "%20") }

// send returns an error unless the status is 2xx. For a missing blob that is bucket.ErrCondition.
func (b *blobs) send(ctx context.Context, method, target string, header http.Header, body []byte) (bucket.Reply, error) {
	req, err := http.NewRequestWithContext(ctx, method, b.place.Endpoint+"/"+b.place.Bucket+target, bytes.NewReader(body))
	if err != nil {
		return bucket.Reply{}, err
	}
	maps.Copy(req.Header, header)
	req.Header.Set("X-Ms-Version", apiVersion)
	req.Header.Set("X-Ms-Date", time.Now().UTC().Format(http.TimeFormat))
	r, err := b.login.Fetch(b.client, req)
	if err != nil || r.Status < http.StatusMultipleChoices {
		return r, err
	}
	switch code := r.Header.Get("X-Ms-Error-Code"); {
	case r.Status == http.StatusNotFound && code == "BlobNotFound",
		r.Status == http.StatusConflict && code == "BlobAlreadyExists",
		r.Status == http.StatusPreconditionFailed && !strings.HasPrefix(code, "Lease"): // A blob lease of another program does not go away.
		return r, bucket.ErrCondition
	case r.Status == http.StatusConflict && code == "BlobModifiedWhileReading":
		return r, errclass.New(core.NotReady, errors.New("the server replied 409 "+code), "")
	default:
		return r, refusal(r, code)
	}
}

// refusal returns the error for a reply, with the server's message.
func refusal(r bucket.Reply, code string) error {
	var body struct{ Message, AuthenticationErrorDetail string }
	_ = xml.Unmarshal(r.Body, &body) // Any other body has no message.
	message, _, _ := strings.Cut(body.Message, "\nRequestId:")
	detail, _, _ := strings.Cut(body.AuthenticationErrorDetail, "\n") // A copy of the request may follow.
	err := bucket.StatusError(r.Status, code, "check the credentials, the account's firewall and this machine's clock; locks need "+leastPolicy)
	otherDenial := r.Status == http.StatusForbidden && !strings.HasPrefix(code, "Auth")
	switch {
	case code == "KeyBasedAuthenticationNotPermitted":
		err = bucket.WithFix(err, "leave out the key and the SAS, and log in with Microsoft Entra ID")
	case message == "", code == "InvalidUri", code == "InvalidResourceName", code == "OutOfRangeInput":
	case otherDenial, r.Status == http.StatusBadRequest: // Neither the role nor the address is to blame.
		err = bucket.WithFix(err, "")
	}
	return bucket.WithMessage(err, message+" "+detail, r.Request)
}

// MayNameBucket implements bucket.EndpointChecker. An emulator has the account at the start of the
// path, and the account may be named like the container.
func (b *blobs) MayNameBucket() bool {
	u, err := url.Parse(b.place.Endpoint)
	if err != nil {
		return false
	}
	onlyAccount := u.Path == "/"+b.account && !strings.Contains(u.Host, ".blob.")
	return !onlyAccount && strings.Contains(u.Path+"/", "/"+b.place.Bucket+"/")
}

// Get implements bucket.Bucket.
func (b *blobs) Get(ctx context.Context, path string) (bucket.Object, error) {
	// With a SAS there is no header Authorization, so a proxy could otherwise remember that the blob is missing.
	uncached := http.Header{"Cache-Control": {"no-cache, no-store"}}
	r, err := b.send(ctx, http.MethodGet, blobPath(path), uncached, nil)
	o := bucket.ObjectOf(r.Header)
	if r.Status == http.StatusNotFound && errors.Is(err, bucket.ErrCondition) {
		return o, nil
	} else if err != nil {
		return o, err
	}
	o.Tag = r.Header.Get("ETag")
	if o.Tag == "" {
		return o, errNotAzure
	}
	o.Body = r.Body
	o.Versioned = r.Header.Get("X-Ms-Version-Id") != ""
	return o, nil
}

// Put implements bucket.Bucket.
func (b *blobs) Put(ctx context.Context, path, tag string, body []byte) (bucket.Object, error) {
	header := http.Header{"X-Ms-Blob-Type": {"BlockBlob"}, "X-Ms-Blob-Cache-Control": {"no-store"}}
	if tag == "" {
		header.Set("If-None-Match", "*")
	} else {
		header.Set("If-Match", tag)
	}
	r, err := b.send(ctx, http.MethodPut, blobPath(path), header, body)
	o := bucket.ObjectOf(r.Header)
	o.Tag = r.Header.Get("ETag")
	return o, err
}

// Delete implements bucket.Bucket.
func (b *blobs) Delete(ctx context.Context, path, tag string) error {
	_, err := b.send(ctx, http.MethodDelete, blobPath(path), http.Header{"If-Match": {tag}}, nil)
	return err
}

// List implements bucket.Bucket.
func (b *blobs) List(ctx context.Context, prefix, cursor string) (page []bucket.Entry, next string, err error) {
	query := url.Values{"restype": {"container"}, "comp": {"list"}, "prefix": {prefix}}
	if cursor != "" {
		query.Set("marker", cursor)
	}
	r, err := b.send(ctx, http.MethodGet, "?"+encodeQuery(query), nil, nil)
	if err != nil {
		return nil, "", err
	}
	var listing struct {
		XMLName xml.Name `xml:"EnumerationResults"`
		Blobs   []struct {
			Name     string
			Size     int64  `xml:"Properties>Content-Length"`
			Modified string `xml:"Properties>Last-Modified"`
		} `xml:"Blobs>Blob"`
		NextMarker string
	}
	if xml.Unmarshal(r.Body, &listing) != nil {
		return nil, "", errNotAzure
	}
	for _, o := range listing.Blobs {
		modified, err := http.ParseTime(o.Modified)
		if err != nil {
			return nil, "", errNotAzure
		}
		page = append(page, bucket.Entry{Path: o.Name, Size: o.Size, Modified: modified})
	}
	return page, listing.NextMarker, nil
}

var errNotAzure = errclass.New(core.Misconfigured, errors.New("the reply is not from Blob Storage"), "check the endpoint")

// Examine implements bucket.Bucket, with the facts "least_policy", "versioning" and "lifecycle".
func (b *blobs) Examine(_ context.Context, prefix string, r *core.Report) {
	r.Facts["least_policy"] = leastPolicy
	r.Facts["lifecycle"] = "unknown; only Azure Resource Manager shows the rules"
	if r.Facts["versioning"] == "" { // Azure names the version in each reply.
		r.Facts["versioning"] = "off"
		return
	}
	r.Advice = append(r.Advice, "versioning keeps every renewal of a lock; make sure that a lifecycle rule deletes previous versions below "+b.place.Bucket+"/"+prefix)
}
