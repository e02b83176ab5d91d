package runrecord

import (
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core/internal/calendar"
)

func TestTheLargestRecordFits(t *testing.T) {
	exact := time.Date(2027, 3, 1, 1, 2, 3, 123456789, time.FixedZone("", 3600))
	whole, long := exact.Truncate(time.Second), strings.Repeat("<", 500)
	span := calendar.Plan{Slot: whole, Next: whole}.Span()
	r := Record{
		Slot: whole, Attempt: 1000, Owner: ShortOwner(Owner{long, long, 1 << 22}), Token: math.MaxUint64, Start: exact, End: exact, Deadline: exact,
		Error: long, ExitCode: 255, Outcome: TimedOut, Missed: 10_000, Command: Fingerprint(long), Environment: Fingerprint(long), Cancelled: true, HasOutput: true,
		Called: exact, Next: whole, Overdue: whole, Done: whole, LastSuccess: exact, Entry: 1e5, Number: 1e7, Due: span, Former: span, TwoSchedules: true,
		RefusedAt: whole, Again: 2e9, FormerAgain: 2e9, Failures: 1e5, Noticed: exact,
		Schedule: long, FailedTotal: 1e6, MissedTotal: 1e6, MissedSince: 1e4, StartError: long, StartSlot: 2e9, Group: long[:16], Retired: true,
		Abandoned: true, Skipped: 2e9,
	}
	text, err := r.Encode()
	if got := Decode(text); err != nil || len(text) > maxValue || !got.SameRun(r) || got.Outcome != TimedOut || got.StartError == "" {
		t.Errorf("%d bytes, %v: %s", len(text), err, text)
	}
}

// Every time of a record keeps its instant. It also keeps the offset of its zone, unless that has seconds.
func TestTimesKeepTheirInstant(t *testing.T) {
	for offset, wantOffset := range map[int]int{3600: 3600, 3601: 0, -30: 0} {
		want := time.Date(2027, 3, 1, 1, 2, 3, 0, time.FixedZone("", offset))
		for _, field := range reflect.VisibleFields(reflect.TypeFor[Record]()) {
			if field.Type != reflect.TypeFor[time.Time]() {
				continue
			}
			var r Record
			reflect.ValueOf(&r).Elem().FieldByIndex(field.Index).Set(reflect.ValueOf(want))
			text, err := r.Encode()
			got, _ := reflect.TypeAssert[time.Time](reflect.ValueOf(Decode(text)).FieldByIndex(field.Index))
			if _, gotOffset := got.Zone(); err != nil || !got.Equal(want) || gotOffset != wantOffset {
				t.Errorf("%s with the offset %d s is stored as %s (%v)", field.Name, offset, text, err)
			}
		}
	}
}

func TestALongErrorKeepsBothEnds(t *testing.T) {
	got := ErrorText(errors.New("send: " + strings.Repeat("é", 300) + ": too many connections"))
	if len(got) > maxError || !utf8.ValidString(got) || !strings.HasPrefix(got, "send: ") || !strings.HasSuffix(got, "too many connections") {
		t.Errorf("the text is %q", got)
	}
}

func TestOutputBelongsToItsRun(t *testing.T) {
	run := Run{Start: time.Unix(1, 0)}
	text := EncodeOutput(run, strings.Repeat("\xff", 2000)+"\x1b[0m\r\nend")
	if got := DecodeOutput(run, text); len(text) > maxValue || !utf8.ValidString(text) || !strings.HasSuffix(got, "?[0m\nend") {
		t.Errorf("the value is %q", text)
	}
	if got := DecodeOutput(Run{Start: time.Unix(2, 0)}, text); got != "" {
		t.Errorf("another run has the output %q", got)
	}
}

func TestPauseFormat(t *testing.T) {
	for _, test := range []struct {
		stored     string
		now, until int64
		want       string
	}{
		{"", 1, 5, "pause 1 1000 5000"},
		{"pause 1 1000 5000", 2, 9, "pause 1 1000 9000"},
		{"pause 1 1000 5000", 2, 2, "pause 1 1000 2000"},
		{"pause 1 1000 5000", 6, 6, "pause 1 1000 5000"},
		{"pause 1 1000 5000", 6, 9, "pause 1 6000 9000"},
	} {
		if got := DecodePause(test.stored).EndingAt(time.Unix(test.now, 0), time.Unix(test.until, 0)).Encode(); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func TestEncodeDropsOnlyWhatDoesNotFit(t *testing.T) {
	full := Record{
		Owner: Owner{Host: "h"}, Command: "c", Environment: "e",
		Schedule: "@daily", Group: "g", FailedTotal: 1, MissedTotal: 1, MissedSince: 1, Skipped: 1, Deployed: 1, Since: 1, Open: true,
	}
	text, _ := full.Encode()
	room := maxValue - len(text)
	withoutSchedule := full
	withoutSchedule.Schedule = ""
	for excess, want := range map[int]Record{0: full, 1: withoutSchedule, 50: {}} {
		r := full
		r.Owner.Host += strings.Repeat("h", room+excess)
		want.Owner = r.Owner
		if text, err := r.Encode(); err != nil || Decode(text) != want {
			t.Errorf("%d bytes too many: %s, %v", excess, text, err)
		}
	}
	full.Schedule = strings.Repeat("1,", maxSchedule)
	if text, _ := full.Encode(); len(Decode(text).Schedule) > maxSchedule {
		t.Errorf("the schedule is not shortened: %s", text)
	}
}
