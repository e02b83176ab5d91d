package dynamodb

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/distlock/distlock-go/core"
)

// storeWith returns a store on a client as a program would have it, with retries.
func storeWith(t *testing.T, o sdk.Options) *store {
	o.Region = "us-east-1"
	o.RetryMaxAttempts = 5
	s := newStore(sdk.New(o), "locks", "")
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// A repeated write would conflict with itself, and report that nothing has changed.
func TestAssumesAWSRetryerOfARequestOverridesTheClient(t *testing.T) {
	var requests atomic.Int32
	endpoint := mock(t, func(*http.Request) (int, string) {
		requests.Add(1)
		return http.StatusInternalServerError, "{}"
	})
	table := storeWith(t, sdk.Options{BaseEndpoint: &endpoint}).table
	_, err := table.client.PutItem(t.Context(), &sdk.PutItemInput{TableName: &table.name, Item: map[string]types.AttributeValue{}}, table.once)
	if err == nil || requests.Load() != 1 {
		t.Errorf("PutItem returned %v, after %d requests", err, requests.Load())
	}
}

// Only a client of that type is replaced by one that drops its dead connections.
func TestAssumesAWSHasABuildableClientByDefault(t *testing.T) {
	if storeWith(t, sdk.Options{}).table.own == nil {
		t.Error("the store has no HTTP client of its own")
	}
}

// The SDK refuses an endpoint together with one for dual stack, before it sends a request.
func TestAssumesAWSTextOfAnInvalidEndpoint(t *testing.T) {
	endpoint := mock(t, func(*http.Request) (int, string) { return http.StatusOK, "{}" })
	o := sdk.Options{BaseEndpoint: &endpoint}
	o.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateEnabled
	_, err := storeWith(t, o).table.get(t.Context(), "k")
	wantError(t, err, core.Misconfigured, "check the client's region and endpoint")
}
