package script

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// FuzzKeys looks for two objects with one key, and for a key that is not read as it was
// written.
func FuzzKeys(f *testing.F) {
	for _, s := range []string{"a", "{", "}", "%", "%23", "%#", "a}{b", "\x00", strings.Repeat("é", 200), strings.Repeat("%", 300), "a:q", "a}:rw"} {
		f.Add(s, s+"x", s)
	}
	f.Add("{", "%7B", "%25")
	f.Fuzz(func(t *testing.T, a, b, tag string) {
		if a == "" || b == "" {
			t.Skip() // No such name gets here.
		}
		if err := checkDistinctKeys(Keyspace.Keys, a, b, tag); err != nil {
			t.Fatal(err)
		}
	})
}

// checkDistinctKeys checks that keysOf gives two names different keys, that the keys of each
// name are in one hash slot, and that the name can be read back from them.
func checkDistinctKeys(keysOf func(Keyspace, core.Kind, string) Keys, a, b, tag string) error {
	for _, p := range []Keyspace{{Namespace: "p"}, {Namespace: "p", HashTag: func(string) string { return tag }}} {
		seen := make(map[string]bool)
		for _, name := range []string{a, b} {
			for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore, KindGate} {
				keys := keysOf(p, kind, name)
				for _, key := range keys {
					if hashTag(key) != hashTag(keys[0]) {
						return fmt.Errorf("the keys of %q have the tags %q and %q", name, hashTag(keys[0]), hashTag(key))
					}
					if a != b && seen[key] {
						return fmt.Errorf("the key %q is that of two objects", key)
					}
					seen[key] = true
					if len(key) > 2*maxNameLength+64 {
						return fmt.Errorf("the key of a name of %d bytes has %d", len(name), len(key))
					}
				}
				// A brace that is part of a name or a tag could begin or end another one.
				if parts := 1 + min(1, len(tagOf(p, name))); strings.Count(keys[StateKey], "{") != parts || strings.Count(keys[StateKey], "}") != parts {
					return fmt.Errorf("the state %q of %q has braces that are not escaped", keys[StateKey], name)
				}
				k, n, ok := p.ParseState(keys[StateKey])
				if start, _, hashed := strings.Cut(n, "%#"); hashed && len(escaper.Replace(name)) > maxNameLength {
					n = start + strings.TrimPrefix(name, start) // the key holds only this part of the name
				}
				if !ok || k != kind || n != name {
					return fmt.Errorf("the state %q of %s %q is taken for %s %q, %v", keys[StateKey], kind, name, k, n, ok)
				}
			}
		}
	}
	return nil
}

func tagOf(p Keyspace, name string) string {
	if p.HashTag == nil {
		return ""
	}
	return p.HashTag(name)
}

func TestFuzzKeysNoticesWhatIsNotEscaped(t *testing.T) {
	for escaped, plain := range map[string]string{"%25": "%", "%7B": "{", "%7D": "}"} {
		faulty := func(p Keyspace, kind core.Kind, name string) Keys {
			return p.KeysOf(strings.ReplaceAll(p.Keys(kind, name)[StateKey], escaped, plain))
		}
		if checkDistinctKeys(faulty, plain, url.PathEscape(plain), "tag") == nil {
			t.Errorf("checkDistinctKeys does not notice a %s that is not escaped", plain)
		}
		if err := checkDistinctKeys(Keyspace.Keys, plain, url.PathEscape(plain), "tag"); err != nil {
			t.Error(err)
		}
	}
}

// hashTag is the part of a key that a cluster hashes, by the cluster
// specification.
func hashTag(key string) string {
	_, rest, found := strings.Cut(key, "{")
	tag, _, closed := strings.Cut(rest, "}")
	if !found || !closed || tag == "" {
		return key
	}
	return tag
}

// Keys that are in use must not be renamed: another version would not find them.
func TestKeyFormatIsStable(t *testing.T) {
	p := Keyspace{Namespace: "distlock"}
	if got, want := p.Keys(core.KindLock, "a"), (Keys{"distlock:{a}", "distlock:{a}:q", "distlock:{a}:f", "distlock:{a}:w"}); got != want {
		t.Errorf("keys of a lock: %q, not %q", got, want)
	}
	if got := p.Keys(core.KindRWLock, "{x}%")[StateKey]; got != "distlock:{%7Bx%7D%25}:rw" {
		t.Errorf("state of an rwlock: %q", got)
	}
	if got := p.Keys(KindGate, "a")[StateKey]; got != "distlock:{a}:gate" {
		t.Errorf("state of the gate of a semaphore: %q", got)
	}
	long := strings.Repeat("n", 300)
	sum := sha256.Sum256([]byte(long))
	if got, want := p.Keys(core.KindSemaphore, long)[StateKey], "distlock:{"+long[:64]+"%#"+hex.EncodeToString(sum[:])+"}:sem"; got != want {
		t.Errorf("state of a semaphore with a long name: %q, not %q", got, want)
	}
	p.HashTag = func(string) string { return "user:42" }
	if got := p.Keys(core.KindLock, "a")[QueueKey]; got != "distlock:{user:42}{a}:q" {
		t.Errorf("queue of a tagged lock: %q", got)
	}
}

// All keys of a raw name are in the hash slot that the server computes for the name, and lead back to it.
func TestRawKeys(t *testing.T) {
	p := Keyspace{Namespace: "distlock", Raw: true}
	if got, want := p.Keys(core.KindLock, "a%"), (Keys{"a%", "distlock:{a%}{a%25}:raw:q", "distlock:{a%}{a%25}:raw:f", "distlock:{a%}{a%25}:raw:w"}); got != want {
		t.Errorf("keys of a raw name: %q, not %q", got, want)
	}
	if got := hashSlot([]byte("123456789")); got != 0x31C3 { // The example of the cluster specification.
		t.Errorf("slot: %#x", got)
	}
	for _, name := range []string{"a", "{u}:a", "a{b", "a}b", "a{}b", "}{x}", "{a{b}", "%7B", "a}:raw:q", strings.Repeat("n", 300), "distlock:{a}"} {
		keys := p.Keys(core.KindLock, name)
		for _, key := range append(keys[:], p.GuardKey(name), p.ValueKey(name)) {
			if keys[StateKey] != name || hashSlot([]byte(hashTag(key))) != hashSlot([]byte(hashTag(name))) {
				t.Errorf("%q has the state %q, and the key %q", name, keys[StateKey], key)
			}
		}
		state, ok := p.StateOf(keys[QueueKey])
		if kind, parsed, _ := p.ParseState(state); !ok || kind != core.KindLock || parsed != name {
			t.Errorf("the queue of %q is taken for that of %s %q, %v", name, kind, parsed, ok)
		}
	}
}
