//go:build unix

package cloudtest

import (
	"errors"
	"net/http"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/signin"
	"github.com/aws/aws-sdk-go-v2/service/sso"
	"github.com/aws/aws-sdk-go-v2/service/ssooidc"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

// A recorder is an HTTP client that notes the host of each request, and sends nothing.
type recorder struct{ hosts []string }

func (r *recorder) Do(req *http.Request) (*http.Response, error) {
	r.hosts = append(r.hosts, req.URL.Host)
	return nil, errors.New("not sent")
}

func TestLoginsOfAWSStayOnLoopback(t *testing.T) {
	testenv.IsolateFromClouds()
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "doc.go") // Any text is a token.
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::000000000000:role/locks")
	client := new(recorder)
	cfg, err := config.LoadDefaultConfig(t.Context(), config.WithHTTPClient(client), config.WithRetryMaxAttempts(1))
	require.NoError(t, err)
	_, err = cfg.Credentials.Retrieve(t.Context())
	require.ErrorContains(t, err, "not sent")
	require.Equal(t, []string{"127.0.0.1:0"}, client.hosts)

	cfg.BaseEndpoint = nil // The SDK makes the clients of its logins before it reads AWS_ENDPOINT_URL.
	for service, endpoint := range map[string]*string{
		"STS":      sts.NewFromConfig(cfg).Options().BaseEndpoint,
		"SSO":      sso.NewFromConfig(cfg).Options().BaseEndpoint,
		"SSO OIDC": ssooidc.NewFromConfig(cfg).Options().BaseEndpoint,
		"Signin":   signin.NewFromConfig(cfg).Options().BaseEndpoint,
	} {
		require.Equal(t, "http://127.0.0.1:0", aws.ToString(endpoint), service)
	}
}
