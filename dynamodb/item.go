package dynamodb

import (
	"errors"
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// The attributes of an item. They and the partition keys are a stored format.
const (
	partitionKey = "pk"      // S: NAMESPACE#GROUP#SHARD
	sortKey      = "sk"      // B: the record's key
	versionField = "version" // N
	valueField   = "value"   // B; absent if empty
	timersField  = "timers"  // B; absent if empty
)

// The groups of partition keys. A query is billed for what it skips, so what no listing shows is kept apart.
const (
	listedGroup   = "locks"
	internalGroup = "internal"
)

// shards is the number of partition keys in a group. Each takes at least 1,000 writes a second, and adds a query to each listing.
const shards = 4

type item = map[string]types.AttributeValue

// A namespace makes the keys of its items.
type namespace string

func (n namespace) partition(group string, shard int) types.AttributeValue {
	return &types.AttributeValueMemberS{Value: string(n) + "#" + group + "#" + strconv.Itoa(shard)}
}

func (n namespace) key(key string) item {
	group := listedGroup
	if strings.HasPrefix(key, record.InternalKeys) {
		group = internalGroup
	}
	return item{partitionKey: n.partition(group, int(crc32.ChecksumIEEE([]byte(key))%shards)), sortKey: binary([]byte(key))}
}

func (n namespace) encode(key string, r record.Record) item {
	it := n.key(key)
	it[versionField] = number(r.Version)
	if len(r.Value) > 0 {
		it[valueField] = binary(r.Value)
	}
	if len(r.Timers) > 0 {
		it[timersField] = binary(r.Timers)
	}
	return it
}

// decode returns the key and the record of an item, which are zero if it is empty. A damaged item never looks free.
func decode(it item) (key string, r record.Record, err error) {
	if len(it) == 0 {
		return "", r, nil
	}
	if it["aws:rep:updateregion"] != nil { // A global table of version 2017.11.29 adds this, and may describe no replicas.
		return "", r, eventualConsistencyError()
	}
	if v, ok := it[versionField].(*types.AttributeValueMemberN); ok {
		r.Version, err = strconv.ParseUint(v.Value, 10, 63)
	}
	r.Value = bytesOf(it[valueField])
	r.Timers = bytesOf(it[timersField])
	wrongType := it[valueField] != nil && len(r.Value) == 0
	if err != nil || r.Version == 0 || wrongType {
		return "", record.Record{}, errclass.New(core.Misconfigured, errors.New("an item was not written by distlock"), "give the locks a table of their own")
	}
	return string(bytesOf(it[sortKey])), r, nil
}

func number(n uint64) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: strconv.FormatUint(n, 10)}
}

func binary(b []byte) types.AttributeValue { return &types.AttributeValueMemberB{Value: b} }

func bytesOf(v types.AttributeValue) []byte {
	if b, ok := v.(*types.AttributeValueMemberB); ok {
		return b.Value
	}
	return nil
}
