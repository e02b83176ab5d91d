package dynamodb

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go/middleware"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A table sends the requests for one namespace. Its errors have a class, and no credentials.
type table struct {
	client    operations     // of a client that may be the user's
	name      string         // or ARN
	namespace namespace      // of all keys
	login     *login         // the client's credentials
	own       *bucket.Client // nil if the HTTP client is the user's
}

// once is the option for every request, which the SDK must not repeat. A second write would conflict with the first,
// and look as if nothing had changed. The provider repeats reads and writes itself.
func (t *table) once(o *sdk.Options) {
	t.login.apply(o)
	if t.own != nil {
		o.HTTPClient = t.own
	}
	o.Retryer = aws.NopRetryer{}
}

func (t *table) classify(err error) error { return classify(err, t.name, t.login) }

// serverTime returns the time of a reply.
func serverTime(reply middleware.Metadata) (time.Time, error) {
	now, ok := awsmiddleware.GetServerTime(reply)
	if !ok {
		return now, errclass.New(core.Unsupported, errors.New("the reply has no Date header"), "leases need the server's time; does a proxy remove it?")
	}
	return now, nil
}

func (t *table) get(ctx context.Context, key string) (record.Record, error) {
	out, err := t.client.GetItem(ctx, &sdk.GetItemInput{TableName: &t.name, Key: t.namespace.key(key), ConsistentRead: new(true)}, t.once)
	if err != nil {
		return record.Record{}, t.classify(err)
	}
	_, r, err := decode(out.Item)
	if err == nil {
		r.Now, err = serverTime(out.ResultMetadata)
	}
	return r, err
}

// getAll is get for distinct keys, usually in one request.
func (t *table) getAll(ctx context.Context, keys ...string) (map[string]record.Record, error) {
	request := types.KeysAndAttributes{ConsistentRead: new(true)}
	for _, key := range keys {
		request.Keys = append(request.Keys, t.namespace.key(key))
	}
	out, err := t.client.BatchGetItem(ctx, &sdk.BatchGetItemInput{RequestItems: map[string]types.KeysAndAttributes{t.name: request}}, t.once)
	if err != nil {
		return nil, t.classify(err)
	}
	now, err := serverTime(out.ResultMetadata)
	if err != nil {
		return nil, err
	}
	found := make(map[string]record.Record)
	for _, items := range out.Responses { // There is one table.
		for _, it := range items {
			key, r, err := decode(it)
			if err != nil {
				return nil, err
			}
			found[key] = r
		}
	}
	for _, key := range keys {
		r, exists := found[key]
		r.Now = now
		if !exists && len(out.UnprocessedKeys) > 0 { // It may have been throttled.
			if r, err = t.get(ctx, key); err != nil {
				return nil, err
			}
		}
		found[key] = r
	}
	return found, nil
}

// ifVersion returns the condition that an item has a version, where 0 means that there is no item.
func ifVersion(version uint64) (expression *string, names map[string]string, values item) {
	if version == 0 {
		return new("attribute_not_exists(" + partitionKey + ")"), nil, nil
	}
	return new("#v = :v"), map[string]string{"#v": versionField}, item{":v": number(version)}
}

// put implements [record.Store].Swap.
//
// The request is sent once, so a failed condition means that this call has changed nothing. After a lost reply, a
// status 500 or an ended context the outcome is unknown, and put returns an error. A request that arrives late
// finds the version that it expects, or does nothing: versions do not recur, and a missing item has none.
func (t *table) put(ctx context.Context, key string, old uint64, next record.Record) (record.Record, bool, error) {
	in := &sdk.PutItemInput{TableName: &t.name, Item: t.namespace.encode(key, next)}
	in.ConditionExpression, in.ExpressionAttributeNames, in.ExpressionAttributeValues = ifVersion(old)
	out, err := t.client.PutItem(ctx, in, t.once)
	if conditionFailed(err) {
		return record.Record{}, false, nil
	}
	if err != nil {
		return record.Record{}, false, t.classify(err)
	}
	now, err := serverTime(out.ResultMetadata)
	return record.Record{Now: now}, err == nil, err
}

// remove deletes an item if it has that version, and reports whether it did.
func (t *table) remove(ctx context.Context, key string, version uint64) (bool, error) {
	in := &sdk.DeleteItemInput{TableName: &t.name, Key: t.namespace.key(key)}
	in.ConditionExpression, in.ExpressionAttributeNames, in.ExpressionAttributeValues = ifVersion(version)
	_, err := t.client.DeleteItem(ctx, in, t.once)
	if conditionFailed(err) {
		return false, nil
	}
	return err == nil, t.classify(err)
}

// A keyRange selects records. The zero value selects all.
type keyRange struct {
	listed    bool   // only those of listedGroup
	condition string // compares the sort key with :k
	key       string // the value of :k; "": no condition
}

// A visitor gets each record of a query. Its error ends the query of that shard.
type visitor func(key string, r record.Record) error

// query reads all shards at once, and so calls visit concurrently.
func (t *table) query(ctx context.Context, keys keyRange, visit visitor) error {
	groups := []string{listedGroup, internalGroup}
	if keys.listed {
		groups = groups[:1]
	}
	errs := make([]error, len(groups)*shards)
	var queries sync.WaitGroup
	for i := range errs {
		queries.Go(func() { errs[i] = t.queryShard(ctx, t.namespace.partition(groups[i/shards], i%shards), keys, visit) })
	}
	queries.Wait()
	return cmp.Or(errs...)
}

// queryShard repeats the request for a page, because the provider does not repeat a listing.
func (t *table) queryShard(ctx context.Context, partition types.AttributeValue, keys keyRange, visit visitor) error {
	condition := partitionKey + " = :p"
	values := item{":p": partition}
	if keys.key != "" {
		condition += " AND " + keys.condition
		values[":k"] = binary([]byte(keys.key))
	}
	in := &sdk.QueryInput{TableName: &t.name, ConsistentRead: new(true), KeyConditionExpression: &condition, ExpressionAttributeValues: values}
	for {
		var out *sdk.QueryOutput
		err := record.Retry(ctx, func() (err error) {
			out, err = t.client.Query(ctx, in, t.once)
			return t.classify(err)
		})
		if err != nil {
			return err
		}
		now, err := serverTime(out.ResultMetadata)
		if err != nil {
			return err
		}
		for _, it := range out.Items {
			key, r, err := decode(it)
			if err != nil {
				return err
			}
			r.Now = now
			if strings.HasPrefix(key, proofPrefix) {
				continue
			}
			if err := visit(key, r); err != nil {
				return err
			}
		}
		if len(out.LastEvaluatedKey) == 0 {
			return nil
		}
		in.ExclusiveStartKey = out.LastEvaluatedKey
	}
}

// describe returns the table's description, or the reason why it cannot keep locks.
func (t *table) describe(ctx context.Context) (*types.TableDescription, error) {
	out, err := t.client.DescribeTable(ctx, &sdk.DescribeTableInput{TableName: &t.name}, t.once)
	if err != nil {
		return nil, t.classify(err)
	}
	d := cmp.Or(out.Table, new(types.TableDescription))
	global := len(d.Replicas) > 0 || aws.ToString(d.GlobalTableVersion) != ""
	switch {
	case keyOf(d, types.KeyTypeHash) != partitionKey+" S" || keyOf(d, types.KeyTypeRange) != sortKey+" B":
		return nil, errclass.New(core.Misconfigured, errors.New("the table has other keys than distlock needs"), "create another one:\n%s", createCommand("NAME"))
	case global && d.MultiRegionConsistency != types.MultiRegionConsistencyStrong:
		return nil, eventualConsistencyError()
	case d.TableStatus == types.TableStatusCreating:
		return nil, errclass.New(core.NotReady, errors.New("the table is being created"), "that usually takes a few seconds")
	}
	return d, nil
}

// keyOf returns the name and the type of one of a table's keys, or "".
func keyOf(d *types.TableDescription, role types.KeyType) string {
	for _, key := range d.KeySchema {
		for _, a := range d.AttributeDefinitions {
			if name := aws.ToString(a.AttributeName); key.KeyType == role && name == aws.ToString(key.AttributeName) {
				return name + " " + string(a.AttributeType)
			}
		}
	}
	return ""
}

// operations has the methods of a client that locks use. With a field of the client's own type, a program that uses
// templates would link all of its methods.
type operations struct {
	Options            func() sdk.Options
	GetItem            operation[sdk.GetItemInput, sdk.GetItemOutput]
	BatchGetItem       operation[sdk.BatchGetItemInput, sdk.BatchGetItemOutput]
	PutItem            operation[sdk.PutItemInput, sdk.PutItemOutput]
	DeleteItem         operation[sdk.DeleteItemInput, sdk.DeleteItemOutput]
	Query              operation[sdk.QueryInput, sdk.QueryOutput]
	DescribeTable      operation[sdk.DescribeTableInput, sdk.DescribeTableOutput]
	DescribeTimeToLive operation[sdk.DescribeTimeToLiveInput, sdk.DescribeTimeToLiveOutput]
}

type operation[In, Out any] func(context.Context, *In, ...func(*sdk.Options)) (*Out, error)

func operationsOf(c *sdk.Client) operations {
	return operations{c.Options, c.GetItem, c.BatchGetItem, c.PutItem, c.DeleteItem, c.Query, c.DescribeTable, c.DescribeTimeToLive}
}
