package core_test

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"
)

// These tests cover a panic in the function of a partition.

// A panic in the function of a partition ends the process, as in any goroutine. The test runs itself as a child process
// to see that.
func TestAPanicInAPartitionEndsTheProcess(t *testing.T) {
	const inChild = "DISTLOCK_TEST_PANICKING_MEMBER"
	if os.Getenv(inChild) != "" {
		spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
			g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error { panic("bad row") })
		})
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	child := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
	child.Env = append(os.Environ(), inChild+"=1")
	output, err := child.CombinedOutput()
	if err == nil || !strings.Contains(string(output), "panic: bad row") {
		t.Errorf("the process ends with %v, want the panic; it has printed:\n%s", err, output)
	}
}

// Before a panic ends the process, the member reports it and stores the longest pause for the partition. So the next
// member does not call the function at once, and crash too.
func TestAPanicInAPartitionIsRecordedBeforeTheProcessEnds(t *testing.T) {
	const maxPause = time.Minute   // as documented at PartitionGroup.Run
	const slack = 20 * time.Second // the part of the pause that may pass while one member ends and the next joins
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		// The test stands in for the death of the process. When the panic has released the lock on its way up,
		// the observer cuts the member off and ends the panicking goroutine.
		g.on("event released for group g, partition p0", func(context.Context) error {
			const allRequests = ""
			g.failRequests(allRequests, errNetwork)
			runtime.Goexit()
			return nil
		})
		m := g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error { panic("bad row") })
		g.expectRecorded(1, "event degraded for group g, partition p0: a partition has failed, and runs again after a pause: panic: bad row")
		m.leave()
		<-m.result

		// The next member waits for the rest of the pause.
		g.repair()
		called := make(chan struct{}, 1)
		g.joinAndRecordStartUp(partitionNames(1), func(ctx context.Context, partition string) error {
			called <- struct{}{}
			return workUntilStopped(ctx, partition)
		})
		began := time.Now()
		<-called
		if took := time.Since(began); took < maxPause-slack {
			t.Errorf("the function is called after %v, want at least %v", took, maxPause-slack)
		}
	})
}

// A defective replica panics in all of its three partitions. Only the first panic is stored as a failure, so that the
// replica does not pause them all.
func TestOnlyTheFirstPanicOfAWorkingPartitionIsRecorded(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.surviveThePanics()
		defect := make(chan struct{})
		g.joinAndRecordStartUp(partitionNames(3), func(context.Context, string) error {
			<-defect
			panic("a defective replica")
		})
		g.expectMembers("active, holds 3")
		g.recordAfter(func() { close(defect) }, 2*time.Second) // ample time for the writes
		g.expectRecorded(1, "request to write the failures of a partition")
	})
}

// A function that panics after it was told to stop says nothing about its partition, so no failure is stored.
func TestAPanicOfAStoppingPartitionIsNotRecorded(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.surviveThePanics()
		m := g.joinAndRecordStartUp(partitionNames(3), func(ctx context.Context, _ string) error {
			<-ctx.Done()
			panic("a defective clean-up")
		})
		g.expectMembers("active, holds 3")
		g.recordAfter(m.leave, 3*time.Second) // ample time for any write
		g.expectRecorded(0, "request to write the failures of a partition")
	})
}

// A member is told to leave while a slow observer is still being told of a panic. The member must nevertheless note the
// failure in the roster, the group's stored state, so that the others pause the partition.
func TestAPartitionGroupRecordsAPanicEvenIfItLeavesMeanwhile(t *testing.T) {
	const observerTakes = 2 * time.Second
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		observerCalled := make(chan struct{})
		g.on("event degraded", func(context.Context) error { // the observer, when it is told of the panic
			close(observerCalled)
			time.Sleep(observerTakes)
			g.surviveThePanics()
			return nil
		})
		m := g.join(partitionNames(1), func(context.Context, string) error { panic("bad row") })
		<-observerCalled
		time.Sleep(observerTakes / 2)
		g.recordAfter(m.leave, observerTakes)
		if g.roster().FailingAt == 0 { // the time of the last lasting failure, such as a panic
			t.Error("the roster does not show the panic")
		}
	})
}
