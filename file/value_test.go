package file

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
)

// The format of a value file: two records, each of which begins with the magic.
const recordSize, valueMagic = 2048, "distword"

func writeValue(t *testing.T, h core.Handle, text string) {
	t.Helper()
	if err := h.(core.WordWriter).WriteWord(t.Context(), text); err != nil {
		t.Fatal(err)
	}
}

func readValue(t *testing.T, l core.Lock) string {
	t.Helper()
	value, err := l.(core.WordReader).ReadWord(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return value.Text
}

// Wherever a write is interrupted, the value is the old one or the new one, and the next
// write succeeds.
func TestInterruptedValueWrite(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	l := p.NewLock("a")
	h := try(t, l)
	path := mainPath(dir, core.KindLock, "a") + lockdir.ValueSuffix
	before := make([]byte, 2*recordSize)
	last := ""
	for _, text := range []string{"first", strings.Repeat("2", core.MaxValue), "third", ""} {
		writeValue(t, h, text)
		after, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		after = append(after, make([]byte, 2*recordSize-len(after))...)
		changed := 0
		for at := range after {
			if after[at] == before[at] {
				continue
			}
			if changed++; changed%16 != 1 { // Every 16th position is enough.
				continue
			}
			// Everything before this byte is written; then everything from it on.
			for _, cut := range [][]byte{append(bytes.Clone(after[:at]), before[at:]...), append(bytes.Clone(before[:at]), after[at:]...)} {
				if text == "first" && !bytes.HasPrefix(cut, []byte(valueMagic)) {
					continue // A disk writes the first sector as a whole, if it writes it.
				}
				if err := os.WriteFile(path, cut, 0o600); err != nil {
					t.Fatal(err)
				}
				if got := readValue(t, l); got != last && got != text {
					t.Fatalf("a write of %.20q after %.20q that was cut off at %d has left %.20q", text, last, at, got)
				}
			}
		}
		writeValue(t, h, text)
		if got := readValue(t, l); got != text {
			t.Fatalf("the value is %.20q; want %.20q", got, text)
		}
		now, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		clear(before)
		copy(before, now)
		last = text
	}
}

// A file that is not a value file is neither read nor written.
func TestForeignValueFile(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	l := p.NewLock("a")
	h := try(t, l)
	path := mainPath(dir, core.KindLock, "a") + lockdir.ValueSuffix
	if err := os.WriteFile(path, []byte("precious"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := l.(core.WordReader).ReadWord(t.Context())
	werr := h.(core.WordWriter).WriteWord(t.Context(), "x")
	for _, err := range []error{err, werr} {
		if !errors.Is(err, core.ErrUnavailable) || !strings.Contains(err.Error(), path) {
			t.Errorf("the error is %v; it must name the file", err)
		}
	}
	if b, err := os.ReadFile(path); err != nil || string(b) != "precious" {
		t.Errorf("the file has %q, %v", b, err)
	}
}

// GC removes a value only when its retention is over and its lock is unused.
func TestValuesAndGC(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	l := p.NewLock("a")
	h := try(t, l)
	writeValue(t, h, "done")
	setAge := func(days int) {
		written := time.Now().AddDate(0, 0, -days)
		if err := os.Chtimes(mainPath(dir, core.KindLock, "a")+lockdir.ValueSuffix, written, written); err != nil {
			t.Fatal(err)
		}
	}
	setAge(401)
	if _, err := p.GC(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if got := readValue(t, l); got != "done" {
		t.Errorf("GC has left %q of the value of a lock that is held", got)
	}
	release(t, h)
	setAge(399)
	if n, err := p.GC(t.Context(), 0); n != 1 || err != nil {
		t.Fatalf("GC of the lock's file: %d, %v", n, err)
	}
	if got := readValue(t, l); got != "done" {
		t.Errorf("GC has left %q of a value within its retention", got)
	}
	setAge(401)
	if _, err := p.GC(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if left := files(t, dir); len(left) > 0 {
		t.Errorf("GC has left %v", left)
	}
	if got := readValue(t, l); got != "" {
		t.Errorf("the value is %q, after GC", got)
	}
}
