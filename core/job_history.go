package core

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// historyLength is how many attempts Job.History returns.
const historyLength = 20

// A jobHistory has the records that later runs have replaced. They are a ring of values, because one
// value is too short for more than a few, and so that released versions find the record unchanged.
//
// Runs are numbered, and run n is in value n modulo historyLength. A run is copied there under the
// record's lock, just before its record is replaced. So a run that has crashed is kept, and a crash
// between the two writes leaves only a copy that the next attempt writes again.
type jobHistory struct{ store jobStore }

func (h jobHistory) lock(number uint64) Lock {
	return h.store.numbered("past", int(number%historyLength))
}

// add copies the run of a record, if it has one, and returns the number for the next run. After an
// error the number may be 0, which makes the next attempt look for one.
func (h jobHistory) add(ctx context.Context, r runrecord.Record) (next uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout/3) // The record needs the rest.
	defer cancel()
	if r.IsNew() {
		return 1, nil
	}
	if r.Number == 0 { // A released version has written the record, and dropped the number.
		past, err := h.read(ctx)
		if err != nil {
			return 0, err
		}
		r.Number = past[0].Number + 1
	}
	if r.Slot.IsZero() {
		return r.Number, nil
	}
	text, err := (&runrecord.Record{Run: r.Run, Number: r.Number}).Encode()
	if err == nil {
		err = setValue(ctx, h.lock(r.Number), text)
	}
	return r.Number + 1, err
}

// complete stores the end of a run that was copied while it was still running.
func (h jobHistory) complete(ctx context.Context, r runrecord.Record) error {
	err := updateRecordIn(ctx, h.lock(r.Number), func(copied runrecord.Record) (runrecord.Record, error) {
		if !copied.SameRun(r) {
			return copied, errReplaced
		}
		copied.Run = r.Run
		return copied, nil
	})
	if errors.Is(err, errReplaced) { // The history does not have the run.
		return nil
	}
	return err
}

// read returns all values of the ring, the newest first. Those that are empty have the number 0.
func (h jobHistory) read(ctx context.Context) ([]runrecord.Record, error) {
	past, errs := make([]runrecord.Record, historyLength), make([]error, historyLength)
	var reads sync.WaitGroup
	for i := range past {
		reads.Go(func() {
			value, err := ReadValue(ctx, h.lock(uint64(i)))
			past[i], errs[i] = runrecord.Decode(value.Text), err
		})
	}
	reads.Wait()
	slices.SortFunc(past, func(a, b runrecord.Record) int { return cmp.Compare(b.Number, a.Number) })
	return past, cmp.Or(errs...)
}

// runs returns the run of the current record and those before it.
func (h jobHistory) runs(ctx context.Context, current runrecord.Record) ([]JobRun, error) {
	past, err := h.read(ctx)
	if err != nil {
		return nil, err
	}
	// Later runs may have been added since the record was read.
	past = slices.DeleteFunc(past, func(r runrecord.Record) bool { return current.Number != 0 && r.Number >= current.Number })
	for i := range past {
		if past[i].Outcome == runrecord.Running {
			past[i].Outcome = runrecord.Interrupted
		}
	}
	var runs []JobRun
	for _, r := range slices.CompactFunc(slices.Insert(past, 0, current), func(a, b runrecord.Record) bool { return a.SameRun(b) }) {
		if !r.Slot.IsZero() && len(runs) < historyLength {
			runs = append(runs, publicRun(r.Run))
		}
	}
	return runs, nil
}
