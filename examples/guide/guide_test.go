package guide

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

func openMemory(t *testing.T) distlock.Provider {
	locks, err := distlock.Open(t.Context(), "mem:")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = locks.Close() })
	return locks
}

func TestPayHandlerSaysWhetherThePaymentHasBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := openMemory(t)
		assertStatus := func(want int, invoice string, payErr error) {
			t.Helper()
			reply := httptest.NewRecorder()
			handler := PayHandler(locks, func(context.Context, string) error { return payErr })
			handler.ServeHTTP(reply, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/invoices/"+invoice+"/pay", nil))
			if reply.Code != want {
				t.Errorf("invoice %s: the status is %d, want %d", invoice, reply.Code, want)
			}
		}
		busy, err := locks.NewLock("invoice:busy").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		distlock.Keep(busy)
		assertStatus(http.StatusOK, "free", nil)
		assertStatus(http.StatusBadRequest, "%ff", nil)
		assertStatus(http.StatusConflict, "busy", nil)
		assertStatus(http.StatusInternalServerError, "free", distlock.ErrNotAcquired)
		_ = locks.Close()
		assertStatus(http.StatusServiceUnavailable, "free", nil)
	})
}

func TestDrainFinishesItsTask(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	tasks := 0
	err := Drain(ctx, openMemory(t), func(ctx context.Context) error {
		tasks++
		stop()
		if ctx.Err() != nil {
			t.Error("the task was cancelled")
		}
		return nil
	})
	if err != nil || tasks != 1 {
		t.Errorf("Drain has returned %v after %d tasks", err, tasks)
	}
}
