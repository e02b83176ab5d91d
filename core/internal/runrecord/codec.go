package runrecord

import (
	"encoding/json"
	"strconv"
	"strings"
	"time"
)

const (
	// recordPrefix begins a stored Record; JSON follows.
	recordPrefix = "run 1 "

	maxValue    = 1024 // core.MaxValue
	maxError    = 200  // bytes of the text of an error
	maxSchedule = 80   // bytes of the description of a schedule
)

// Encode returns the record as a value. It shortens the texts until the value fits, and at last drops
// what no decision needs.
func (r *Record) Encode() (string, error) {
	for short, limit := r.withStorableZones(), maxError; ; limit = limit * 3 / 4 {
		short.Error = shorten(r.Error, max(limit, 4))
		short.StartError = shorten(r.StartError, max(limit, 4))
		short.Schedule = shorten(r.Schedule, maxSchedule)
		if limit < maxSchedule {
			short.Schedule = ""
		}
		if limit == 0 {
			short.Command = ""
			short.Environment = ""
			short.Group = ""
			short.FailedTotal = 0
			short.MissedTotal = 0
			short.MissedSince = 0
			short.Skipped = 0
			short.Deployed = 0
			short.Since = 0
			short.Open = false
		}
		b, err := json.Marshal(short)
		if text := recordPrefix + string(b); err != nil || len(text) <= maxValue || limit == 0 {
			return text, err
		}
	}
}

// withStorableZones returns a copy of the record in which each time is in UTC if the offset of its zone has seconds.
// JSON would drop the seconds from the offset, and so store another instant.
func (r *Record) withStorableZones() Record {
	c := *r
	for _, t := range []*time.Time{&c.Slot, &c.Start, &c.End, &c.Deadline, &c.Called, &c.Next, &c.Overdue, &c.Done, &c.LastSuccess, &c.RefusedAt, &c.Noticed} {
		if _, offset := t.Zone(); offset%60 != 0 {
			*t = t.UTC()
		}
	}
	return c
}

// Decode returns the zero record for a text that is not a record. Such a text does not stop
// the job; the next run replaces it. A record with a run always has an Outcome.
func Decode(text string) (r Record) {
	if text, ok := strings.CutPrefix(text, recordPrefix); !ok || json.Unmarshal([]byte(text), &r) != nil {
		return Record{}
	}
	// Any client of the backend may have written these texts.
	r.Error = PlainText(r.Error, maxValue)
	r.StartError = PlainText(r.StartError, maxValue)
	r.Schedule = PlainText(r.Schedule, maxValue)
	r.Group = PlainText(r.Group, 16)
	r.Outcome = Outcome(PlainText(string(r.Outcome), 16))
	switch {
	case r.Slot.IsZero():
		r.Outcome = ""
	case r.End.IsZero():
		r.Outcome = Running
	case r.Error == "":
		r.Outcome = Succeeded
	case r.Outcome == "" || r.Outcome == Running || r.Outcome == Succeeded:
		r.Outcome = Failed
	}
	return r
}

// EncodeOutput returns a value with as much of the end of a run's output as fits.
func EncodeOutput(r Run, output string) string {
	prefix := outputPrefix(r)
	return prefix + tail(plainLines(tail(output, maxValue)), maxValue-len(prefix))
}

// DecodeOutput returns the output in a value, or "" if it is not that of the run.
func DecodeOutput(r Run, text string) string {
	if output, ok := strings.CutPrefix(text, outputPrefix(r)); ok {
		return plainLines(output)
	}
	return ""
}

func outputPrefix(r Run) string { return "out 1 " + strconv.FormatInt(r.Start.UnixNano(), 36) + " " }
