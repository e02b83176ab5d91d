package record

import (
	"testing"
	"testing/synctest"
	"time"
)

// clockJustSampled returns a clock that agrees with the local one, and tolerates a deviation of 40 ms.
func clockJustSampled() *storeClock {
	c := new(storeClock)
	c.allowLease(10 * time.Second)
	c.addSample(time.Now(), time.Now(), time.Now())
	return c
}

// In a second, the store's clock may deviate by the tolerance and a millisecond of drift.
func TestOnlyADeviationBeyondTheToleranceIsAJump(t *testing.T) {
	const most = 41 * time.Millisecond
	const beyond = most + time.Microsecond
	for deviation, isJump := range map[time.Duration]bool{most: false, -most: false, beyond: true, -beyond: true} {
		synctest.Test(t, func(t *testing.T) {
			c := clockJustSampled()
			before, _ := c.bounds(maxSampleAge)
			time.Sleep(time.Second)
			shown := time.Now().Add(deviation)
			isForward := isJump && deviation > 0
			if jump := c.jumpSince(before, shown, time.Second); (jump > 0) != isForward {
				t.Errorf("a deviation of %v is a jump forward by %v", deviation, jump)
			}
			c.addSample(shown, time.Now(), time.Now())
			if after, ok := c.bounds(maxSampleAge); !ok || (after.stableFor <= 0) != isJump {
				t.Errorf("after a deviation of %v, the bounds are %+v, %v", deviation, after, ok)
			}
		})
	}
}

func TestASampleIsUsableUpToItsGreatestAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clockJustSampled()
		time.Sleep(maxSampleAge)
		if _, ok := c.bounds(maxSampleAge); !ok {
			t.Error("a sample of the greatest age is not used")
		}
		time.Sleep(time.Nanosecond)
		if _, ok := c.bounds(maxSampleAge); ok {
			t.Error("an older sample is used")
		}
	})
}
