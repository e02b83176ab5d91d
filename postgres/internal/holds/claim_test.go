package holds

import (
	"context"
	"testing"

	"github.com/distlock/distlock-go/postgres/internal/scripted"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// reader returns a reader of key 1 whose op was added.
func (fx *fixture) reader() *Claim {
	c := fx.object(session.OpRead).newClaim(fx.session)
	c.op.Init(fx.Context(), session.OpRead, session.Int64Key(1), 2, c)
	fx.session.Lock()
	if c.entry, _ = fx.session.keys.add(c.op.Key, true); c.entry == nil {
		fx.Fatal("a reader finds the key in use")
	}
	fx.session.AddAndUnlock(&c.op)
	return c
}

// grantedReader returns a reader that holds the key.
func (fx *fixture) grantedReader() *Claim {
	c := fx.reader()
	fx.Reply("distlock_batch", session.ReplyTaken)
	<-c.op.Done
	return c
}

// release begins to release a reader; the channel has its outcome.
func (fx *fixture) release(c *Claim) <-chan error {
	outcome := make(chan error, 1)
	c.sendUnlock(context.Background(), unlockOnly)
	go func() { outcome <- c.Release(context.Background()) }()
	return outcome
}

// After an error, the session may hold a key once more than it has readers. Nothing is unlocked
// while other readers remain; the last reader unlocks everything.
func TestFailedReaderDoesNotUnlockOtherReaders(t *testing.T) {
	s := newFixture(t)
	first := s.grantedReader()
	second := s.reader()
	s.Reply("distlock_batch")         // An error.
	s.Reply("distlock_undo", notHeld) // of the turnstile
	if s.Ops != 1 {
		t.Errorf("the undo of a reader unlocks %d keys, want only the turnstile", s.Ops)
	}
	if <-second.op.Done; second.op.Err == nil {
		t.Error("a reader was granted although its batch failed")
	}
	third := s.grantedReader()
	done := s.release(first)
	s.Reply("distlock_batch", session.ReplyReleased)
	if err := <-done; err != nil {
		t.Error(err)
	}
	done = s.release(third)
	s.Reply("distlock_batch", session.ReplyReleased)
	s.Expect("distlock_sweep")
	later := s.reader() // This reader must not lose the key to that release.
	s.Row(scripted.Number(2), scripted.Number(0))
	s.Ready()
	if err := <-done; err != nil {
		t.Error(err)
	}
	s.Reply("distlock_batch", session.ReplyTaken)
	<-later.op.Done
	done = s.release(later)
	s.Reply("distlock_batch", session.ReplyReleased)
	if err := <-done; err != nil || !s.session.Alive() {
		t.Errorf("the release got %v, session alive: %v", err, s.session.Alive())
	}
	s.checkIdle() // The key is not unlocked again: the count is known now.
}

// A failed release may have unlocked the key, so a retry could take the key from another reader.
// The release counts as done, and so does that of the last reader once the count is known.
func TestFailedReadReleaseIsNotRetried(t *testing.T) {
	s := newFixture(t)
	first, second := s.grantedReader(), s.grantedReader()
	other := session.Simple(session.OpShare, session.Int64Key(9)).DropOnUndo()
	var done <-chan error
	s.inOneBatch(func() {
		done = s.release(first)
		s.session.Add(other)
	})
	s.Reply("distlock_batch")                           // An error.
	s.Reply("distlock_undo", notHeld, notHeld, notHeld) // two flags, and the other's key
	if err := <-done; err != nil {
		t.Errorf("the release got %v", err)
	}
	s.Reply("distlock_batch", session.ReplyTaken)
	<-other.Done
	if s.Ops != 1 {
		t.Errorf("%d ops are retried, want only the other op", s.Ops)
	}

	done = s.release(second)  // Now it is the last, and fails.
	s.Reply("distlock_batch") // An error.
	s.Expect("distlock_undo", "distlock_sweep")
	s.Row(scripted.Replies(notHeld, notHeld), scripted.Number(0))
	s.Row(scripted.Number(1), scripted.Number(0))
	s.Ready()
	if err := <-done; err != nil || !s.session.Alive() {
		t.Errorf("the release got %v, session alive: %v", err, s.session.Alive())
	}
}
