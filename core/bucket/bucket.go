// Package bucket keeps the records of package record in object storage. It is for authors of backends: the modules
// s3, gcs and azblob each supply a [Bucket], and share the [Store]. The module dynamodb shares the [Prover].
//
// # What a hold depends on
//
// Each record is one object, which is replaced on the condition of its ETag or generation. Holds are leases, and
// fencing tokens are versions of the record, as package record describes. The time is the Date of the replies.
//
// A write is sent once. It counts as not done only if the server has refused it for its condition or its rate.
// After any other failure its outcome is unknown. An object counts as missing only if the server says so, and never
// after a 403.
//
// # The proof
//
// Some servers ignore conditions and report success. So a store writes no record until it has a proof that its
// server honours them. The first process tries each condition, and stores the result. Later ones read that.
//
//   - Each test uses objects with random names. So concurrent tests do not disturb each other, and after a lost
//     reply the next test starts afresh.
//   - The result is stored last. A process that dies leaves a few small objects, which a sweep deletes.
//   - A proof does not expire. It is valid for one address and one Server header, and only if the object's modification time is
//     the one in its text. So a copy on another server or a restored backup leads to a new test.
//   - A server that is not atomic can pass by luck. So if it confirms two writes of one race, a refusal is stored in
//     place of the proof, and only [Store.Examine] clears it. No delay, error or lost reply can cause two confirmations.
//   - Any other refusal only withdraws the proof, so a repaired server is accepted.
//
// A running process does not notice that its server was replaced. The condition of a delete is no part of the proof:
// each sweep tests it before its first deletion.
//
// # Stored format
//
// Below the prefix, KEY.lock is a record. KEY has letters, digits and "-" as they are, and other bytes as "_" and two
// hexadecimal digits, with a "/" after each 200 characters. The object has "dl1", the version in 8 bytes and the length
// of the timers in 2 (big-endian), the timers, and the value. Proofs and the objects of tests begin with ".distlock-".
package bucket

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Objects sends requests for single objects. No method may repeat a write. Errors have a class, as from
// [StatusError], and no secrets. Paths may have any printable characters.
type Objects interface {
	// Get returns the latest state of an object. If there is none, Tag is empty, and Now is still set.
	Get(ctx context.Context, path string) (Object, error)

	// Put replaces the object that has the tag, or creates one if tag is empty. It returns Tag and Now, or
	// [ErrCondition].
	Put(ctx context.Context, path, tag string, body []byte) (Object, error)

	// Delete deletes the object if it has the tag, which is not empty. Otherwise it returns [ErrCondition].
	Delete(ctx context.Context, path, tag string) error
}

// A Bucket sends the requests of a [Store].
type Bucket interface {
	Objects

	// List returns a page of the objects whose path has a prefix, and the cursor of the next page. The cursor is
	// empty before the first page, and after the last.
	List(ctx context.Context, prefix, cursor string) (page []Entry, next string, err error)

	// Examine adds the settings that affect the objects with a prefix to the report. A setting that it cannot
	// read is reported as unknown.
	Examine(ctx context.Context, prefix string, report *core.Report)

	// Close releases the connections that the bucket has opened itself.
	Close()
}

// ErrCondition matches the error of a write that has changed nothing because of its condition.
var ErrCondition = errors.New("the condition of the write does not hold")

// An Object is a reply about one object.
type Object struct {
	Tag       string    // the ETag or generation
	Body      []byte    // the content
	Modified  time.Time // of the last write; zero if unknown
	Now       time.Time // the server's time
	Server    string    // the server's name for its software
	Versioned bool      // The reply shows that the bucket keeps replaced objects.
}

// ObjectOf returns an object with Modified, Now and Server from the headers of a reply.
func ObjectOf(h http.Header) Object {
	o := Object{Server: h.Get("Server")}
	o.Modified, _ = http.ParseTime(h.Get("Last-Modified")) // Zero means unknown.
	o.Now, _ = http.ParseTime(h.Get("Date"))               // The provider refuses a read without a time.
	return o
}

// An Entry is an object in a listing.
type Entry struct {
	Path     string    // including the prefix
	Size     int64     // in bytes
	Modified time.Time // of the last write
}
