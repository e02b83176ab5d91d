package gcs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"cloud.google.com/go/compute/metadata"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
)

// newTokens returns a login with the tokens of source. If that is nil it looks for the default credentials, each time,
// because their file may have been replaced.
func newTokens(source oauth2.TokenSource, client *bucket.Client) *bucket.Tokens {
	return &bucket.Tokens{Login: func(ctx context.Context, workedBefore bool) (string, time.Time, error) {
		l := &login{ctx: ctx, client: client}
		token, err := l.token(source)
		if err != nil {
			return "", time.Time{}, l.explain(err, workedBefore)
		}
		return token.AccessToken, token.Expiry, nil
	}}
}

// A login is one attempt to get a token. It keeps the outcome of its last request, which package oauth2 often
// reports only as text.
type login struct {
	ctx     context.Context // Package oauth2 sends some requests without it.
	client  *bucket.Client
	status  int   // of the reply, or 0
	failure error // why there was no complete reply
}

func (l *login) token(source oauth2.TokenSource) (_ *oauth2.Token, err error) {
	if source == nil {
		ctx := context.WithValue(l.ctx, oauth2.HTTPClient, &http.Client{Transport: l})
		// Impersonation and workload identity federation need this scope.
		if source, err = google.DefaultTokenSource(ctx, "https://www.googleapis.com/auth/cloud-platform"); err != nil {
			return nil, err
		}
	}
	return source.Token()
}

// RoundTrip implements http.RoundTripper.
func (l *login) RoundTrip(req *http.Request) (*http.Response, error) {
	r, err := l.client.Fetch(req.WithContext(l.ctx))
	l.status = r.Status
	l.failure = err
	if err != nil {
		return nil, err
	}
	return &http.Response{Request: req, StatusCode: r.Status, Header: r.Header, Body: io.NopCloser(bytes.NewReader(r.Body))}, nil
}

// explain gives a class to an error of token. The metadata server and the program's own source have other clients, so
// only the error tells what happened to their requests.
func (l *login) explain(err error, workedBefore bool) error {
	if l.failure != nil {
		return noReply(l.failure)
	}
	status := l.status
	if e, ok := errors.AsType[*oauth2.RetrieveError](err); ok && e.Response != nil {
		status = e.Response.StatusCode
	} else if e, ok := errors.AsType[*metadata.Error](err); ok {
		status = e.Code
	} else if e, ok := errors.AsType[*net.OpError](err); ok {
		return noReply(bucket.NetworkError(e))
	}
	return bucket.LoginError(err, status, workedBefore,
		`check GOOGLE_APPLICATION_CREDENTIALS or the attached service account; "gcloud auth application-default print-access-token" shows the details`)
}

// noReply says that an error of the network is the login's, and keeps its class.
func noReply(err error) error {
	e := core.Explain(err)
	return errclass.New(e.Class, fmt.Errorf("the login failed: %w", e.Err), "%s", e.Fix)
}
