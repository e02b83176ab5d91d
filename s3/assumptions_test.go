package s3

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
)

// A repeated write would conflict with itself, and report that nothing has changed. The client allows five attempts.
func TestAssumesAWSRetryerOfARequestOverridesTheClient(t *testing.T) {
	var requests atomic.Int32
	b := mock(t, func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		fail(w, http.StatusInternalServerError, "InternalError")
	})
	if _, err := b.Put(t.Context(), "a", "1", nil); err == nil || requests.Load() != 1 {
		t.Errorf("Put returned %v, after %d requests", err, requests.Load())
	}
}

// A recordingCache has the methods of the SDK's cache, and counts the rejections.
type recordingCache struct {
	aws.CredentialsProvider
	rejections atomic.Int32
}

func (c *recordingCache) InvalidateCredentials(aws.Credentials) { c.rejections.Add(1) }

// The SDK finds that method of a login by its name, and the login finds that of the SDK's cache in the same way.
func TestAssumesAWSInvalidatesRejectedCredentials(t *testing.T) {
	b := mock(t, func(w http.ResponseWriter, _ *http.Request) { fail(w, http.StatusBadRequest, "ExpiredToken") })
	cache := &recordingCache{CredentialsProvider: b.login.source}
	b.login.source = cache
	if _, err := b.Get(t.Context(), "a"); cache.rejections.Load() != 1 {
		t.Errorf("Get returned %v, after %d rejections", err, cache.rejections.Load())
	}
	if _, ok := any(aws.NewCredentialsCache(cache)).(interface{ InvalidateCredentials(aws.Credentials) }); !ok {
		t.Error("the SDK's cache has no such method")
	}
}
