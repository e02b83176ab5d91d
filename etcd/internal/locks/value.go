package locks

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// encodeValue returns the stored form of a value: the token, the number of the write within its
// hold, and the text. The numbers have a fixed width, so that later writes compare as greater.
func encodeValue(token, write uint64, text string) string {
	return fmt.Sprintf("%020d %020d %s", token, write, text)
}

func decodeValue(stored string) (core.Value, bool) {
	fields := strings.SplitN(stored, " ", 3)
	token, err := strconv.ParseUint(fields[0], 10, 64)
	if err != nil || len(fields) < 3 {
		return core.Value{}, false
	}
	return core.Value{Text: fields[2], Token: token}, true
}

// ReadWord implements driver.Worded.
func (c *Claimer) ReadWord(ctx context.Context) (core.Value, error) {
	key := c.m.cfg.Keys.prefix(kindValue, c.name)
	reply, err := c.m.conn.Get(ctx, key)
	if err != nil || len(reply.Kvs) == 0 {
		return core.Value{}, err
	}
	value, ok := decodeValue(string(reply.Kvs[0].Value))
	if !ok {
		return value, errclass.New(core.Misconfigured, fmt.Errorf("the key %.200q has no value of distlock", key), "delete it, or use another namespace")
	}
	return value, nil
}

// WriteWord implements driver.WordedClaim. The key of the value has no lease, and stays for ever.
//
// The server checks that the claim's key is unchanged, which proves that the claim still holds. It
// skips the write if the stored value is from a later write with the same token.
func (c *claim) WriteWord(ctx context.Context, text string) error {
	c.valueWrites++
	key, value := c.m.cfg.Keys.prefix(kindValue, c.name), encodeValue(c.token, c.valueWrites, text)
	overwritten := []clientv3.Cmp{
		clientv3.Compare(clientv3.Value(key), ">", value),
		clientv3.Compare(clientv3.Value(key), "<", encodeValue(c.token+1, 0, "")),
	}
	for {
		revision := c.entry().ModRevision
		result, err := c.m.batcher.Do(ctx, conn.Write{
			Key:  key,
			If:   []clientv3.Cmp{unchanged(c.key, revision)},
			Then: []clientv3.Op{clientv3.OpTxn(overwritten, nil, []clientv3.Op{clientv3.OpPut(key, value)})},
			Else: []clientv3.Op{clientv3.OpGet(c.key)},
		})
		if err != nil || result.Succeeded {
			return err
		}
		if !c.updateAfterConflict(revision, result.Responses[0].GetResponseRange().Kvs) { // Otherwise the key has just moved to another lease.
			return errKeyDeleted
		}
	}
}
