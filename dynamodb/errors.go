package dynamodb

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

func conditionFailed(err error) bool {
	_, failed := errors.AsType[*types.ConditionalCheckFailedException](err)
	return failed
}

// statusOf returns the HTTP status of an error, or 0 if there was no reply.
func statusOf(err error) int {
	if e, ok := errors.AsType[*smithyhttp.ResponseError](err); ok && e.Response != nil && e.Response.Response != nil {
		return e.Response.StatusCode
	}
	return 0
}

// classify gives an error of the SDK its class and its fix, and keeps the server's message without credentials.
func classify(err error, table string, l *login) error {
	if ofLogin, ok := errors.AsType[*core.BackendError](err); ok {
		return ofLogin
	}
	status := statusOf(err)
	if status < http.StatusMultipleChoices || bucket.IsCutOff(err) {
		return classifyNetwork(err)
	}
	code := http.StatusText(status)
	var message string
	if reply, ok := errors.AsType[smithy.APIError](err); ok && isPlain(reply.ErrorCode()) && !slices.Contains(l.secrets(), reply.ErrorCode()) {
		code = reply.ErrorCode()
		message = strings.TrimPrefix(reply.ErrorMessage(), "UnknownError") // The SDK fills that in.
	}
	reply, _ := errors.AsType[*smithyhttp.ResponseError](err)    // It has supplied the status.
	message, _, _ = strings.Cut(message, "The Canonical String") // A copy of the request follows.
	return bucket.WithMessage(classifyReply(status, code, message, table, l), message, reply.Response.Request, l.secrets()...)
}

// classifyReply returns the error for a reply, without its message.
func classifyReply(status int, code, message, table string, l *login) error {
	err := fmt.Errorf("DynamoDB replied %d %s", status, code)
	if status >= http.StatusInternalServerError || status == http.StatusRequestTimeout {
		return errclass.New(core.NotReady, err, "the service is failing or overloaded; try again")
	}
	switch code {
	case "ProvisionedThroughputExceededException", "ThrottlingException", "RequestLimitExceeded", "LimitExceededException":
		return throttled(err)
	case "ReplicatedWriteConflictException", "TransactionConflictException":
		return errclass.New(core.NotReady, errclass.WithKind(err, record.ErrThrottled), "another region or a transaction is writing the item; try again")
	case "ResourceNotFoundException":
		return errclass.New(core.Misconfigured, err, "check the name of the table and the region, or create it:\n%s", createCommand(tableName(table)))
	case "AccessDeniedException":
		if strings.Contains(message, "explicit deny") {
			return errclass.New(core.Denied, err, "change the policy that denies the request; no further permission overrides it")
		}
		return errclass.New(core.Denied, err, "allow kms:Decrypt if the table has a key of yours, and add this IAM policy:\n%s", leastPolicy("arn:aws:dynamodb:*:*:table/"+tableName(table)))
	case "ValidationException":
		return errclass.New(core.Misconfigured, err, "the table needs the keys pk (S) and sk (B), and an item has at most 400 KB")
	case "ExpiredTokenException":
		if l.refresh() {
			return errclass.New(core.NotReady, err, "the credentials are being renewed; is this machine's clock right?")
		}
		return errclass.New(core.Denied, err, "renew the AWS credentials, for the same account")
	case "InvalidSignatureException", "UnrecognizedClientException", "IncompleteSignatureException", "MissingAuthenticationTokenException":
		if strings.HasPrefix(message, "Signature expired") || strings.HasPrefix(message, "Signature not yet current") {
			return errclass.New(core.NotReady, err, "the process was frozen during the request, or this machine's clock is wrong")
		}
		return wrongCredentials(err, l)
	}
	switch status {
	case http.StatusTooManyRequests:
		return throttled(err)
	case http.StatusUnauthorized, http.StatusForbidden:
		return wrongCredentials(err, l)
	}
	return errclass.New(core.Misconfigured, err, "is the endpoint that of DynamoDB, and does it need https?")
}

// classifyNetwork is classify for a request that has got no whole reply.
func classifyNetwork(err error) error {
	if send, ok := errors.AsType[*smithyhttp.RequestSendError](err); ok {
		err = send.Err
	}
	if err != nil && strings.Contains(err.Error(), "endpoint rule error") { // The SDK has no type for it.
		return errclass.New(core.Misconfigured, err, "check the client's region and endpoint")
	}
	return errclass.HTTP(err, errclass.TLSHints{CA: "AWS_CA_BUNDLE=FILE", On: "endpoint=https://HOST", Off: "endpoint=http://HOST"})
}

func throttled(err error) error {
	return errclass.New(core.NotReady, errclass.WithKind(err, record.ErrThrottled), "raise the table's capacity, or use on-demand billing")
}

func wrongCredentials(err error, l *login) error {
	if l.file.Reload() {
		return errclass.New(core.NotReady, err, "the credentials file has new keys; try again")
	}
	return errclass.New(core.Denied, err, "check the AWS credentials and the region")
}

func eventualConsistencyError() error {
	return errclass.New(core.Unsupported, errors.New("this global table has no strong consistency, so each region could grant the same lock"),
		"use a table without replicas, or one whose MultiRegionConsistency is STRONG")
}

func createCommand(table string) string {
	return "aws dynamodb create-table --table-name " + table + " --billing-mode PAY_PER_REQUEST" +
		" --attribute-definitions AttributeName=pk,AttributeType=S AttributeName=sk,AttributeType=B" +
		" --key-schema AttributeName=pk,KeyType=HASH AttributeName=sk,KeyType=RANGE"
}

func leastPolicy(arn string) string {
	const actions = `"dynamodb:DescribeTable", "dynamodb:GetItem", "dynamodb:BatchGetItem", "dynamodb:Query", "dynamodb:PutItem", "dynamodb:DeleteItem"`
	return fmt.Sprintf(`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": [%s], "Resource": %q}]}`, actions, arn)
}
