package lockurl

import (
	"testing"
)

func TestStringKeepsTheHostAndThePath(t *testing.T) {
	_, u, err := parse("acme://user:secret@db:1/locks?key=secret", []Scheme{{Names: []string{"acme"}}})
	if err != nil || u.String() != "acme://db:1/locks" {
		t.Errorf("got %v, %v", u, err)
	}
}
