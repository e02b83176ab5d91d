package record

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/option"
)

// A damaged record must not pass for a free lock, or for one with other holders.
func TestDecodeRefusesDamagedRecords(t *testing.T) {
	held := func(lease time.Duration, owner ...byte) []byte {
		b := binary.BigEndian.AppendUint64([]byte{format, 0, 0, 0, 1}, 7)
		b = append(b, 1, 1, 0, 0) // token, limit, since, expires
		b = binary.AppendUvarint(b, uint64(lease.Milliseconds()))
		return append(b, owner...)
	}
	longest := option.Lease(nil).Max
	intact := held(longest, 0, 0, 0, 0)
	if _, err := decode(Record{Version: 9, Value: intact}); err != nil {
		t.Fatal(err)
	}
	damaged := map[string][]byte{
		"another format":         {format + 1, 0, 0, 0, 0},
		"a name beyond the end":  {format, 9, 0, 0, 0},
		"a byte too many":        held(longest, 0, 0, 0, 0, 0),
		"an unknown owner":       held(longest, 1),
		"a lease above the most": held(longest+time.Millisecond, 0, 0, 0, 0),
	}
	for n := 1; n < len(intact); n++ {
		damaged[fmt.Sprintf("only %d bytes", n)] = intact[:n]
	}
	for name, value := range damaged {
		if s, err := decode(Record{Version: 9, Value: value}); !errors.Is(err, errFormat) {
			t.Errorf("%s: got %+v, %v", name, s, err)
		}
	}
}
