package main

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"github.com/distlock/distlock-go/core"
)

const (
	crowdPermits = 20
	crowdHold    = 200 * time.Millisecond // on average
)

// joinCrowd connects, waits for the end of standard input, and then takes a permit again and again.
func joinCrowd(ctx context.Context, permit core.Lock) error {
	h, err := permit.Acquire(ctx)
	if err != nil {
		return err
	}
	if err := h.Release(ctx); err != nil {
		return err
	}
	printStep("held", "ready", 0)
	_, _ = io.Copy(io.Discard, os.Stdin)
	time.Sleep(rand.N(time.Second))
	for {
		h, err := permit.Acquire(ctx)
		if err != nil {
			printStep("held", "refused", 0)
			return err
		}
		printStep("held", "enter", h.Token())
		time.Sleep(crowdHold/2 + rand.N(crowdHold))
		if err := h.Release(ctx); errors.Is(err, core.ErrLost) {
			printStep("held", "lost", h.Token())
		} else if err != nil {
			printStep("held", "unreleased", h.Token())
		}
	}
}
