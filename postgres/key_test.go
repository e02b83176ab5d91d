package postgres

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// The vectors are those of the tests of madelson/DistributedLock, and more that
// were computed by its rules.
func TestMedallionKeys(t *testing.T) {
	for name, want := range map[string]session.Key{
		strings.Repeat("漢", 18):   session.Int64Key(-5707277204051710361),
		"my-resource":             session.Int64Key(5986836176795890482),
		"some very long name":     session.Int64Key(1765484347666752899),
		"":                        session.PairKey(2147483647, -1),
		"test":                    session.PairKey(-375939257, -1),
		"ASCII":                   session.PairKey(-2092032871, 805306367),
		"base38":                  session.PairKey(-980967850, 1847590911),
		"123456789":               session.PairKey(1657379654, -1382303630),
		strings.Repeat("\x00", 9): session.PairKey(0, 0),
		"0000000000000000":        session.Int64Key(0),
		"ffffffffffffffff":        session.Int64Key(-1),
		"7fffffffffffffff":        session.Int64Key(1<<63 - 1),
		"00000000,00000000":       session.PairKey(0, 0),
		"ffffffff,00000001":       session.PairKey(-1, 1),
	} {
		if got := medallionKey(name); got != want {
			t.Errorf("the key of %q is (%v), want (%v)", name, got, want)
		}
	}
}

// All ASCII names of up to 9 characters have keys of their own.
func TestMedallionKeysOfASCII(t *testing.T) {
	seen := make(map[session.Key]string)
	for length := range 10 {
		for c := byte(1); c < 0x80; c++ {
			if length == 0 && c > 1 {
				break
			}
			name := strings.Repeat(string(rune(c)), length)
			k := medallionKey(name)
			if other, ok := seen[k]; ok || !k.Pair {
				t.Errorf("%q has the key (%v), like %q", name, k, other)
			}
			seen[k] = name
		}
	}
}

func TestHexNamesMustBeExact(t *testing.T) {
	for _, name := range []string{"+fffffffffffffff", "-fffffffffffffff", "fffffffffffffff", "ffffffff;ffffffff", "gggggggggggggggg", "0x00000000000000"} {
		if _, ok := hexKey(name); ok {
			t.Errorf("%q was read as a number", name)
		}
	}
}

func TestRawKeys(t *testing.T) {
	for name, want := range map[string]session.Key{
		"0": session.Int64Key(0), "0,0": session.PairKey(0, 0), "-1": session.Int64Key(-1), "42": session.Int64Key(42),
		"-9223372036854775808": session.Int64Key(-1 << 63), "-2147483648,2147483647": session.PairKey(-1<<31, 1<<31-1),
	} {
		if got, err := rawKey(name); err != nil || got != want {
			t.Errorf("the key of %q is (%v), %v; want (%v)", name, got, err, want)
		}
	}
	for _, name := range []string{"", "x", "+1", "01", "1.0", " 1", "1,", ",1", "1, 2", "1,2,3", "9223372036854775808", "2147483648,0", "-0"} {
		if got, err := rawKey(name); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%q was read as (%v), %v", name, got, err)
		}
	}
}

// session.Int64Key(0) and session.PairKey(0, 0) are different locks.
func TestKeySpacesAreDifferent(t *testing.T) {
	if session.Int64Key(0) == session.PairKey(0, 0) {
		t.Error("0 and 0,0 are one key")
	}
	if high, low, ok := session.PairKey(-7, 9).Halves(); high != -7 || low != 9 || !ok {
		t.Errorf("the pair -7, 9 became %d, %d, %v", high, low, ok)
	}
	if _, _, ok := session.Int64Key(1).Halves(); ok {
		t.Error("a number was taken as a pair")
	}
}

// The key is part of the contract: an older version of this library, and other
// programs, must find the same locks.
func TestHashedKeysAreFixed(t *testing.T) {
	if got := LockKey("", "invoice:42"); got != LockKey(defaultNamespace, "invoice:42") {
		t.Errorf("the default namespace is not used: %v", got)
	}
	for in, want := range map[string]int64{
		"invoice:42": 8127282941081070659,
		"":           1006333079727275038,
	} {
		if got := LockKey("", in); got != want {
			t.Errorf("the key of %q is %d, want %d", in, got, want)
		}
	}
}

// FuzzKeysDiffer looks for two locks with one key.
func FuzzKeysDiffer(f *testing.F) {
	f.Add("a", "b", "", "")
	f.Add("a\x00b", "a", "ns", "ns")
	f.Add("a", "agate", "ns", "ns")
	f.Add("a", "a", "ns", "nsrw")
	f.Fuzz(func(t *testing.T, a, b, nsA, nsB string) {
		if strings.ContainsRune(nsA+nsB, 0) {
			t.Skip("not a namespace")
		}
		if err := checkKeysDiffer(hashKey, a, b, nsA, nsB); err != nil {
			t.Error(err)
		}
	})
}

// checkKeysDiffer returns an error unless hash gives distinct keys to the objects of two names in
// two namespaces.
func checkKeysDiffer(hash func(namespace string, kind core.Kind, name, part string) int64, a, b, nsA, nsB string) error {
	seen := make(map[int64]string)
	for _, in := range []struct{ ns, name string }{{nsA, a}, {nsB, b}} {
		if in.ns == "" {
			in.ns = defaultNamespace
		}
		for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} {
			for _, part := range []string{"", "gate", "flag"} {
				id := fmt.Sprintf("%q %q %q %q", in.ns, kind, in.name, part)
				k := hash(in.ns, kind, in.name, part)
				if other, ok := seen[k]; ok && other != id {
					return fmt.Errorf("%s and %s have one key", id, other)
				}
				seen[k] = id
			}
		}
	}
	return nil
}

// The seeds detect a missing separator. The one between the kind and the name is redundant: no
// kind is a prefix of another.
func TestFuzzKeysDifferNoticesALostSeparator(t *testing.T) {
	for name, test := range map[string]struct{ afterNamespace, afterName, b, nsB string }{
		"after the namespace": {"", "\x00", "a", "nsrw"},
		"after the name":      {"\x00", "", "agate", "ns"},
	} {
		faulty := func(ns string, kind core.Kind, name, part string) int64 {
			return hashKey("x", "", ns+test.afterNamespace+string(kind)+"\x00"+name+test.afterName+part, "")
		}
		if checkKeysDiffer(faulty, "a", test.b, "ns", test.nsB) == nil {
			t.Errorf("checkKeysDiffer does not notice that the separator %s is lost", name)
		}
		if err := checkKeysDiffer(hashKey, "a", test.b, "ns", test.nsB); err != nil {
			t.Error(err)
		}
	}
}
