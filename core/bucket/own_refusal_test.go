package bucket

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOwnRefusalOutweighsAProofThatCannotBeWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		must(t, create(t, s.store(t, "a"), "a"))
		store := storeOn(t, proxy{s, func(ctx context.Context, path, tag string, body []byte) (Object, error) {
			if strings.Contains(path, "proof") {
				return Object{}, StatusError(503, "", "")
			}
			return s.Put(ctx, path, tag, body)
		}})
		must(t, create(t, store, "b"))
		s.defect = "two steps"
		_, err := store.Examine(t.Context())
		wantRefusal(t, err)
		wantRefusal(t, create(t, store, "c"))
		time.Sleep(2 * refusalMemory)
		wantRefusal(t, create(t, store, "d"))
	})
}
