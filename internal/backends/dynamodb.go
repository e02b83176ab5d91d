//go:build unix

package backends

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// dynamodbBackend describes the test server.
func dynamodbBackend() Backend {
	const (
		noLogins = "dynalite checks no login; the module's tests have the replies of AWS"
		noTLS    = "dynalite takes no certificate; the module's tests have a server with TLS"
	)
	return Backend{
		Exports: true, Lease: 30 * time.Second, Collected: "0 records were removed",
		Hosts: 1, Default: Access{Place: "test"}, start: startDynamoDB,
		URL: func(a Access) (string, error) {
			return "dynamodb://locks-" + a.Place + "?region=" + testenv.CloudRegion + "&" + a.endpoint(), nil
		},
		shared: func(value func(string) string) string {
			return With(value("DISTLOCK_TEST_DYNAMODB"), "namespace="+rand.Text())
		},
		Mistakes: Mistakes{
			Terms: []string{"DynamoDB", "dynamodb"},
			Hints: map[Mistake]string{WrongPlace: "create-table", TLSOnlyInClient: "endpoint=http:"},
			Impossible: map[Mistake]string{
				WrongPassword: noLogins, MissingRight: noLogins, NotReady: "there are no elections",
				TLSOnlyInServer: noTLS, Untrusted: noTLS, NoCertificate: "DynamoDB has no client certificates",
			},
			NeverLater: map[Mistake]string{TLSOnlyInClient: noTLS},
		},
		Torture: &Torture{
			FaultEvery: 5 * time.Second, Lease: 3 * time.Second, Observe: "clock_skew=1ms",
			Settings: [][]string{{"fifo", "false", "true"}, {"clock_skew", "1s"}},
			Throttles: []faultproxy.Reply{
				{Status: 400, Body: `{"__type":"com.amazonaws.dynamodb.v20120810#ProvisionedThroughputExceededException"}`},
				{Status: 400, Body: `{"__type":"com.amazon.coral.availability#ThrottlingException"}`},
				{Status: 429},
				{Status: 503},
			},
		},
	}
}

func startDynamoDB(ctx context.Context, d *Deployment, c Config) error {
	const survivesKill = false
	if err := d.Run(ctx, testenv.Dynalite(), 4*time.Second, survivesKill); err != nil {
		return err
	}
	if c.Lenient {
		if err := createDynamoDBTable(ctx, d.Addrs[0], MissingPlace); err != nil {
			return err
		}
	}
	return createDynamoDBTable(ctx, d.Addrs[0], d.Place)
}

// createDynamoDBTable returns when the table of a place is active.
func createDynamoDBTable(ctx context.Context, addr, place string) error {
	name := `"TableName": "locks-` + place + `"`
	reply, err := callDynalite(ctx, addr, "CreateTable", `{`+name+`, "BillingMode": "PAY_PER_REQUEST",
		"AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}, {"AttributeName": "sk", "AttributeType": "B"}],
		"KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}]}`)
	for err == nil && !strings.Contains(reply, `"ACTIVE"`) {
		reply, err = callDynalite(ctx, addr, "DescribeTable", "{"+name+"}")
	}
	return err
}

// callDynalite sends a request whose signature has only the right form.
func callDynalite(ctx context.Context, addr, operation, body string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Close = true
	request.Header.Set("Content-Type", "application/x-amz-json-1.0")
	request.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	request.Header.Set("X-Amz-Date", "20200101T000000Z")
	request.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=dummy, SignedHeaders=host, Signature=0")
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if reply.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s: %s", operation, reply.Status, text)
	}
	return string(text), err
}
