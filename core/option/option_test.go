package option_test

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
)

func TestOfBindsTheFieldsThatTheStructHas(t *testing.T) {
	type options struct {
		FIFO    bool
		Lease   time.Duration
		Poll    string        // has the name of a common option, but another type
		Timeout time.Duration // is no common option
	}
	var o options
	params := option.Of(&o).Params()
	if names := lockurl.Names(params); names != "lease, fifo" {
		t.Fatalf("the parameters are %s", names)
	}
	for i, value := range []string{"1m", "true"} {
		if err := params[i].Set(value); err != nil {
			t.Fatal(err)
		}
	}
	if o != (options{FIFO: true, Lease: time.Minute}) {
		t.Errorf("the options are %+v", o)
	}
}

func TestWithReplacesOnlyOptionsOfTheSet(t *testing.T) {
	var o struct{ Lease, Poll time.Duration }
	var retention time.Duration
	usual := option.Of(&o)
	own := usual.With(option.Lease(&o.Lease).WithDefault(time.Minute), option.Retention(&retention))
	if err := own.Complete(); err != nil {
		t.Fatal(err)
	}
	if o.Lease != time.Minute || o.Poll != option.Poll(nil).Default || retention != 0 {
		t.Errorf("the options are %+v, and the retention is %v", o, retention)
	}
	if usual[0].Default != option.Lease(nil).Default {
		t.Errorf("With has changed the default of its receiver to %v", usual[0].Default)
	}
}

func TestMergeCopiesTheFieldsThatAreSetAndFit(t *testing.T) {
	type config struct{ Set, Unset, OtherType, OnlyHere, private string }
	type options struct {
		Set, Unset, OnlyThere, private string
		OtherType                      int
	}
	base := config{Set: "base", Unset: "base", OtherType: "base", OnlyHere: "base", private: "base"}
	want := base
	want.Set = "user"
	if got := option.Merge(base, &options{Set: "user", OnlyThere: "user", private: "user", OtherType: 1}); got != want {
		t.Errorf("the result is %+v", got)
	}
	if got := option.Merge(base, (*options)(nil)); got != base {
		t.Errorf("without options the result is %+v", got)
	}
}
