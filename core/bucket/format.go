package bucket

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core/record"
)

const (
	recordSuffix = ".lock"
	testPrefix   = ".distlock-" // No record's name begins with a dot.
	maxSegment   = 200          // Servers that store objects as files allow 255 bytes between slashes.

	magic      = "dl1"
	headerSize = len(magic) + 8 + 2 // also the size of a record without a value
)

var errForeign = errors.New("it is not the record of a lock")

// escape returns a key in characters that no server or proxy changes. It preserves prefixes.
func escape(key string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-"
	var rest, name []byte
	for _, c := range []byte(key) {
		if strings.IndexByte(plain, c) >= 0 {
			rest = append(rest, c)
		} else {
			rest = fmt.Appendf(rest, "_%02x", c)
		}
	}
	for ; len(rest) > maxSegment; rest = rest[maxSegment:] {
		name = append(append(name, rest[:maxSegment]...), '/')
	}
	return string(append(name, rest...))
}

// nameOf returns the path of a record, without the store's prefix.
func nameOf(key string) string { return escape(key) + recordSuffix }

// keyOf undoes nameOf. It reports false for any other name, such as that of a record with a longer prefix.
func keyOf(name string) (key string, ok bool) {
	escaped := strings.ReplaceAll(strings.TrimSuffix(name, recordSuffix), "/", "")
	key, err := strconv.Unquote(`"` + strings.ReplaceAll(escaped, "_", `\x`) + `"`)
	return key, err == nil && key != "" && nameOf(key) == name
}

// encode includes the version, so that a tag which depends only on the content never recurs.
func encode(r record.Record) []byte {
	b := binary.BigEndian.AppendUint64([]byte(magic), r.Version)
	b = binary.BigEndian.AppendUint16(b, uint16(len(r.Timers)))
	return append(append(b, r.Timers...), r.Value...)
}

func decode(b []byte) (record.Record, error) {
	if len(b) < headerSize || string(b[:len(magic)]) != magic {
		return record.Record{}, errForeign
	}
	version := binary.BigEndian.Uint64(b[len(magic):])
	end := headerSize + int(binary.BigEndian.Uint16(b[headerSize-2:]))
	if version == 0 || version >= 1<<63 || end > len(b) {
		return record.Record{}, errForeign
	}
	return record.Record{Version: version, Timers: b[headerSize:end:end], Value: b[end:]}, nil
}
