package kubernetes

import (
	"encoding/base64"
	"errors"
	"slices"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core/record"
)

// Other accounts keep to patch, which their FlowSchemas name.
func TestOnlySystemAccountsBeginWithUpdate(t *testing.T) {
	tokenOf := func(namespace string) string {
		claims := `{"sub": "system:serviceaccount:` + namespace + `:agent"}`
		return "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".signature"
	}
	for token, want := range map[string]bool{tokenOf("kube-system"): true, tokenOf("billing"): false, "a.b.c": false, "": false} {
		s, err := NewStore(&rest.Config{Host: "https://cluster.invalid", BearerToken: token}, systemNamespace, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.updates.Load(); got != want {
			t.Errorf("token %q: the store begins with update: %v", token, got)
		}
		s.Close()
	}
}

func TestALostSwapShowsWhichVerbIsAllowed(t *testing.T) {
	var s Store
	var sent []string
	for range 2 {
		err := s.withWriteVerb(func(verb string) error {
			sent = append(sent, verb)
			if verb == "patch" {
				return record.ErrDenied
			}
			return errConflict
		})
		if !errors.Is(err, errConflict) {
			t.Fatal(err)
		}
	}
	if !slices.Equal(sent, []string{"patch", "update", "update"}) {
		t.Errorf("the store has sent %v", sent)
	}
}
