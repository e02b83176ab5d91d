package postgres

import (
	"context"
	"encoding/binary"
	"math/bits"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// HashTextOf returns what PostgreSQL's hashtext returns for text, under the conditions of [HashText]. With the
// scheme [Raw] it gives the keys of two integers, such as that of pg_advisory_lock(7, hashtext(name)):
//
//	p.NewLock(fmt.Sprintf("7,%d", postgres.HashTextOf(name)))
func HashTextOf(text string) int32 { return int32(hashTextExtended(text)) }

// hashTextExtended returns hashtextextended(text, 0), whose low half is hashtext(text). The function is
// Bob Jenkins's lookup3, with PostgreSQL's start value and last block. Hash indexes and partitions store its results,
// so it does not change between versions.
func hashTextExtended(text string) int64 {
	const blockSize = 12              // three words of 4 bytes
	const seed = 0x9e3779b9 + 3923095 // as in PostgreSQL's hash_bytes_extended
	start := seed + uint32(len(text))
	state := [3]uint32{start, start, start}
	for ; len(text) >= blockSize; text = text[blockSize:] {
		for i := range state {
			state[i] += littleEndian(text[4*i:])
		}
		lookup3Mix(&state)
	}
	// The last block is incomplete. PostgreSQL leaves the lowest byte of its third word unused.
	state[0] += littleEndian(text)
	state[1] += littleEndian(text[min(4, len(text)):])
	state[2] += littleEndian(text[min(8, len(text)):]) << 8
	lookup3Final(&state)
	return int64(state[1])<<32 | int64(state[2])
}

// lookup3Mix is the macro mix of PostgreSQL's hashfn.c.
func lookup3Mix(state *[3]uint32) {
	for i, by := range [...]int{4, 6, 8, 16, 19, 4} {
		source := &state[(i+2)%3]
		state[i%3] = (state[i%3] - *source) ^ bits.RotateLeft32(*source, by)
		*source += state[(i+1)%3]
	}
}

// lookup3Final is the macro final of PostgreSQL's hashfn.c.
func lookup3Final(state *[3]uint32) {
	for i, by := range [...]int{14, 11, 25, 16, 4, 14, 24} {
		source := state[(i+1)%3]
		state[(i+2)%3] = (state[(i+2)%3] ^ source) - bits.RotateLeft32(source, by)
	}
}

// littleEndian returns the first four bytes of text as a number. Missing bytes are zero.
func littleEndian(text string) uint32 {
	var word [4]byte
	copy(word[:], text)
	return binary.LittleEndian.Uint32(word[:])
}

// hashSample returns what each connection compares with the server's hashtext, or nil if the scheme does not use that.
func (s KeyScheme) hashSample() *session.HashSample {
	if s != HashText && s != HashTextExtended {
		return nil
	}
	const text = "distlock checks the encoding: é"
	return &session.HashSample{Text: text, Hash: HashTextOf(text)}
}

// AcquireTx is like the function [AcquireTx], with this key scheme. It needs no provider.
func (s KeyScheme) AcquireTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, s.txOptions(), tx, core.KindLock, name, session.TxLock)
}

// TryAcquireTx is like the function [TryAcquireTx], with this key scheme. It needs no provider.
func (s KeyScheme) TryAcquireTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, s.txOptions(), tx, core.KindLock, name, session.TxTryLock)
}

func (s KeyScheme) txOptions() *Options {
	o := *defaultOptions
	o.Keys = s
	return &o
}
