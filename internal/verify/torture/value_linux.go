package torture

import (
	"context"
	"math/rand/v2"
	"strconv"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// useValue makes the holder of a lock read the value that earlier holders have left, and replace it
// up to three times.
func (w *worker) useValue(s *section) {
	ctx, cancel := context.WithTimeout(context.Background(), w.timeout(s.recovery))
	defer cancel()
	w.checkError(s, w.readValue(ctx, s))
	s.values = rand.IntN(4)
	for range s.values {
		value := s.arena.Numbers.Add(1)
		ticket := w.begin(s, history.Op{Action: history.WriteValue, Token: s.h.Token(), Value: value})
		err := s.h.(core.WordWriter).WriteWord(ctx, strconv.FormatUint(value, 10))
		w.record.End(ticket, history.OutcomeOf(err), 0)
		w.checkError(s, err)
	}
}

// readValue reads the value of a lock, with or without a hold.
func (w *worker) readValue(ctx context.Context, s *section) error {
	return w.read(ctx, s, history.ReadValue, s.modes[0].(core.WordReader).ReadWord)
}

// read records a read of a value or of a leader. All texts of the torture are numbers.
func (w *worker) read(ctx context.Context, s *section, action history.Action, read func(context.Context) (core.Value, error)) error {
	ticket := w.begin(s, history.Op{Action: action})
	stored, err := read(ctx)
	var value uint64
	if err == nil && stored.Text != "" {
		value, err = strconv.ParseUint(stored.Text, 10, 64)
	}
	outcome := history.OutcomeOf(err)
	if action == history.ReadLeader && stored.Token == 0 && value != 0 {
		outcome = history.Unknown // A leader without a token has no place in the order; see worker.tokenless.
	}
	w.record.EndRead(ticket, outcome, stored.Token, value)
	return err
}
