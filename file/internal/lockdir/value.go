package lockdir

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/flock"
)

// A value file has the value of a lock. It is separate from the lock file, so it survives
// the removal by which a hold is broken.
//
// Readers lock the value file shared, writers exclusively. Once a writer has that lock, it
// verifies that it still holds the lock itself, and fails if not. A loss after that does no
// harm: the next holder cannot read or write the value before the writer is done, so for
// everybody the write precedes the next hold.
//
//   - The writer dies: the kernel frees both locks. The file has two records, and a write
//     replaces the older one. So the newer one stays intact until the write is complete;
//     the checksums and sequence numbers show which is valid.
//   - The power fails: a write begins when the previous one is durable, and ends when it is
//     durable itself.
//   - The directory is moved and created again: the file was opened before the lock's path
//     was verified. So either it is the old file, or the writer detects the loss.
//   - The file is removed, by GC or anybody else: a process that finds that it has locked a
//     removed file opens the new one.
//
// These are the offsets in a record. Numbers are little-endian.
const (
	valueMagic  = "distword"
	recordSeq   = 8
	recordToken = 16
	recordLen   = 24
	recordSum   = 32 // SHA-256 of the bytes before it and of the text
	recordText  = recordSum + sha256.Size
	recordSize  = 2048
)

// A valueRecord is the newest intact record of a value file.
type valueRecord struct {
	value core.Value
	seq   uint64 // 0: there is none
	next  int    // the index of the record that the next write replaces
}

// ReadValue returns the value of the lock with that main file. It does not create the directory.
func ReadValue(ctx context.Context, d *Dir, main string) (core.Value, error) {
	d.Refresh()
	if _, err := os.Stat(d.Path); errors.Is(err, fs.ErrNotExist) {
		return core.Value{}, nil
	}
	const reader = true
	f, err := lockValue(ctx, d, main, reader)
	if errors.Is(err, fs.ErrNotExist) {
		return core.Value{}, nil
	}
	if err != nil {
		return core.Value{}, Unavailable(err)
	}
	defer f.Close()
	last, err := readRecord(f)
	return last.value, Unavailable(err)
}

// WriteValue writes the value of the lock with that main file, unless verify, which it calls
// with the value file locked, reports that the hold has ended.
func WriteValue(ctx context.Context, d *Dir, main string, value core.Value, verify func() error) error {
	const reader = false
	f, err := lockValue(ctx, d, main, reader)
	if err != nil {
		return Unavailable(err)
	}
	defer f.Close()
	last, err := readRecord(f)
	if err != nil {
		return Unavailable(err)
	}
	if err := verify(); err != nil {
		return fmt.Errorf("%w: %w", core.ErrLost, err)
	}
	if last.value.Token > value.Token {
		return fmt.Errorf("%w: a later holder has written the value", core.ErrLost)
	}
	return Unavailable(writeRecord(d, f, value, last))
}

// writeRecord durably replaces the older of the two records of a locked value file. last is the newer one.
func writeRecord(d *Dir, f *flock.File, value core.Value, last valueRecord) error {
	// The previous writer may have died before its flush. Then the older record is the only durable one.
	if err := f.Sync(); err != nil {
		return err
	}
	if _, err := f.WriteAt(encodeRecord(value, last.seq+1), int64(last.next*recordSize)); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if last.seq == 0 { // The file is new, so its name must become durable too.
		d.sync()
	}
	return nil
}

// lockValue opens and locks a value file; closing it unlocks it. A reader gets fs.ErrNotExist
// if there is none. If the file was removed before it was locked, lockValue starts over.
func lockValue(ctx context.Context, d *Dir, main string, reader bool) (*flock.File, error) {
	open := d.Open
	// On a network file system, even a reader creates the file. The client may have cached that the file does
	// not exist, and asks the server only when it is to create the file.
	if reader && d.Remote() == "" {
		open = d.OpenExisting
	}
	for range MaxRetries {
		f, err := open(main + ValueSuffix)
		if err != nil {
			return nil, err
		}
		err = waitForLock(ctx, d, f, reader)
		if err == nil {
			err = f.VerifyPath()
		}
		if err == nil {
			return f, nil
		}
		_ = f.Close()
		if !errors.Is(err, flock.ErrRemoved) {
			return nil, err
		}
	}
	return nil, ErrChurn
}

// waitForLock polls until it has locked the value file f, or ctx ends. Others keep that lock only to read or
// write the value. So if a failed wait has lasted longer than lockTimeout, the error suggests a stopped process.
func waitForLock(ctx context.Context, d *Dir, f *flock.File, shared bool) error {
	start := time.Now()
	pause := driver.Backoff{Min: 50 * time.Microsecond, Max: 5 * time.Millisecond}
	for {
		if ok, err := d.TryLock(f, shared); ok || err != nil {
			return err
		}
		if err := driver.Sleep(ctx, pause.Next()); err != nil {
			if time.Since(start) > lockTimeout {
				err = fmt.Errorf("%w: %s stays locked (%s): %w", core.ErrUnavailable, f.Path(), stoppedRemedy, err)
			}
			return err
		}
	}
}

// readRecord returns the newer of the intact records of a value file, or the zero record if none was written.
func readRecord(f *flock.File) (last valueRecord, err error) {
	file, _, err := f.ReadStart(2 * recordSize)
	if err != nil {
		return last, err
	}
	for i := range 2 {
		record := file[i*recordSize:]
		size := binary.LittleEndian.Uint64(record[recordLen:])
		seq := binary.LittleEndian.Uint64(record[recordSeq:])
		if seq > last.seq && isIntact(record, size) {
			last.value.Text = string(record[recordText:][:size])
			last.value.Token = binary.LittleEndian.Uint64(record[recordToken:])
			last.seq = seq
			last.next = 1 - i // the other record
		}
	}
	// An interrupted first write leaves only zeros, or the beginning of a record. Anything else is damage.
	if last.seq == 0 && !bytes.HasPrefix(file, []byte(valueMagic)) && len(bytes.Trim(file, "\x00")) > 0 {
		return last, &fs.PathError{Op: "read", Path: f.Path(), Err: errBadValue}
	}
	return last, nil
}

// isIntact reports whether a record, whose text has size bytes, matches its checksum.
func isIntact(record []byte, size uint64) bool {
	return size <= core.MaxValue && bytes.Equal(record[recordSum:recordText], recordChecksum(record, int(size)))
}

func encodeRecord(value core.Value, seq uint64) []byte {
	b := make([]byte, recordSize)
	copy(b, valueMagic)
	binary.LittleEndian.PutUint64(b[recordSeq:], seq)
	binary.LittleEndian.PutUint64(b[recordToken:], value.Token)
	binary.LittleEndian.PutUint64(b[recordLen:], uint64(len(value.Text)))
	copy(b[recordText:], value.Text)
	copy(b[recordSum:], recordChecksum(b, len(value.Text)))
	return b
}

func recordChecksum(b []byte, size int) []byte {
	h := sha256.New()
	h.Write(b[:recordSum])
	h.Write(b[recordText:][:size])
	return h.Sum(nil)
}
