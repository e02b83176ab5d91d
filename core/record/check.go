package record

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// Check implements [core.Checker]: it acquires and releases a lock, compares the store's clock
// with that of this machine, and adds the store's own report, if it is an [Examiner]. The fact
// "clock" says how far the store's clock is ahead or behind.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	report, err := p.check(ctx)
	return report, driver.OpError("check", "", err)
}

func (p *Provider) check(ctx context.Context) (*core.Report, error) {
	if err := p.engine.Usable(ctx); err != nil {
		return nil, err
	}
	refusal := driver.CheckLocking(ctx, p)
	if refusal != nil && !errors.Is(refusal, errRestarted) {
		return nil, refusal
	}
	began := time.Now()
	r, err := p.read(ctx, sweepKey)
	if err != nil {
		return nil, err
	}
	took := time.Since(began)
	off := r.Now.Add(p.clock.resolution / 2).Sub(began.Add(took / 2)).Round(time.Millisecond)
	report := &core.Report{Facts: map[string]string{"clock": fmt.Sprintf("%v ahead of this machine's", off)}}
	if refusal != nil {
		report.Warnings = append(report.Warnings, refusal.Error())
	}
	if off < 0 {
		report.Facts["clock"] = fmt.Sprintf("%v behind this machine's", -off)
	}
	if off.Abs() > max(time.Second, took)+p.clock.resolution {
		report.Warnings = append(report.Warnings, fmt.Sprintf("the clocks of the store and of this machine differ by %v; "+
			"leases depend only on the store's clock, but setting it forward expires them: synchronize both with a time server", off.Abs()))
	}
	if took > p.opts.Lease/10 {
		report.Warnings = append(report.Warnings, fmt.Sprintf("a request took %v, and the lease is %v: a longer lease is safer", took.Round(time.Millisecond), p.opts.Lease))
	}
	if store, ok := p.store.(Examiner); ok {
		more, err := request(ctx, &p.requests, store.Examine)
		if err != nil {
			return nil, err
		}
		if more != nil {
			maps.Copy(report.Facts, more.Facts)
			report.Warnings = append(report.Warnings, more.Warnings...)
		}
	}
	return report, nil
}
