package locks

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/distlock/distlock-go/core"
)

// Processes of different releases share these keys and values.
func TestStoredFormats(t *testing.T) {
	keys, raw := Keys{Namespace: "ns"}, Keys{Namespace: "ns", Raw: true}
	info := attemptInfo{Owner: core.Owner{Program: "p", Host: "h", PID: 1}, Since: time.Unix(0, 0).UTC(), Shared: true, Limit: 2, Immediate: true, Reuse: 3, Import: "i"}
	moved := (&entry{KeyValue: &mvccpb.KeyValue{Value: []byte(info.encode()), Lease: 255, ModRevision: 7}}).moved()
	for _, pair := range [][2]string{
		{keys.prefix(core.KindLock, "a/~"), "ns/lock/a~1~0/"},
		{keys.prefix(kindGate, "a"), "ns/gate/a/"},
		{raw.prefix(core.KindLock, "a/~"), "a/~/"},
		{raw.prefix(core.KindLock, "\x00distlock\x00a"), "ns/lock/\x00distlock\x00a/"},
		{raw.prefix(core.KindRWLock, "a"), "ns/rwlock/a/"},
		{raw.prefix(kindValue, "a"), "ns/value/a/"},
		{raw.leaseKey(255), "ns/lease/ff"},
		{moved, `{"owner":{"program":"p","host":"h","pid":1},"since":"1970-01-01T00:00:00Z","shared":true,"limit":2,"reuse":3,"import":"i","id":"ff-7","token":7}`},
		{(&entry{KeyValue: &mvccpb.KeyValue{Value: []byte(moved), Lease: 256, ModRevision: 9}}).moved(), moved},
		{encodeValue(7, 1, "a b"), "00000000000000000007 00000000000000000001 a b"},
		{info.encode(), `{"owner":{"program":"p","host":"h","pid":1},"since":"1970-01-01T00:00:00Z","shared":true,"limit":2,"immediate":true,"reuse":3,"import":"i"}`},
	} {
		if pair[0] != pair[1] {
			t.Errorf("got %q, want %q", pair[0], pair[1])
		}
	}
}

func FuzzEtcdFormats(f *testing.F) {
	f.Add("a/~1~0", uint64(1))
	f.Add(exportText("ab", 5), uint64(1<<63))
	f.Fuzz(func(t *testing.T, text string, n uint64) {
		if escaped := escape(text); strings.Contains(escaped, "/") || unescape(escaped) != text {
			t.Errorf("%q is escaped as %q", text, escaped)
		}
		if value, ok := decodeValue(encodeValue(n, 1, text)); !ok || value != (core.Value{Text: text, Token: n}) {
			t.Errorf("the value %q of token %d is read as %+v", text, n, value)
		}
		decodeValue(text)
		if id, _, ok := parseExportText(text); ok && (id == "" || strings.Contains(id, "/")) {
			t.Errorf("the export %q names the key %q", text, id)
		}
	})
}
