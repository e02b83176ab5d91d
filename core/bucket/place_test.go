package bucket

import (
	"testing"
)

func TestPrefixIsNormalized(t *testing.T) {
	for prefix, want := range map[string]string{"": "distlock/", "/": "distlock/", "a": "a/", "/a/b/": "a/b/"} {
		if place, err := NewPlace("locks", prefix); err != nil || place.Prefix != want {
			t.Errorf("%q gives %q, %v; want %q", prefix, place.Prefix, err, want)
		}
	}
}
