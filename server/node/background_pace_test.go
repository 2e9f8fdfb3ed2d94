package node

import (
	"sync"
	"testing"
	"time"
)

// However many work in the background at once, together they use their part of the processors, and none rests for long at a time.
func TestTheBackgroundSharesItsBudget(t *testing.T) {
	for _, c := range []struct {
		workers, processors int
		cost, want          float64 // processors in use
	}{
		{1, 2, normalCost, 0.8},
		{2, 2, normalCost, 0.8},
		{5, 2, normalCost, 0.8},
		{5, 1, normalCost, 0.8},
		{1, 8, normalCost, 1}, // the budget is larger than one task can use
		{20, 8, normalCost, 3.2},
		{1, 2, movingCost, 1. / movingCost},
		{5, 2, movingCost, 1. / movingCost},
	} {
		var b cpuBudget
		const end = 10 * time.Second
		free := make([]time.Duration, c.workers) // when each works on
		for i := range free {
			free[i] = time.Second
		}
		worked := time.Duration(0)
		for {
			next := 0
			for i := range free {
				if free[i] < free[next] {
					next = i
				}
			}
			now := free[next] + workSlice
			if now > end {
				break
			}
			worked += workSlice
			rest := b.charge(now, workSlice, c.cost, c.processors)
			if rest != 0 && rest < minPaceSleep || rest > maxPaceSleep {
				t.Fatalf("a rest of %v", rest)
			}
			free[next] = now + rest
		}
		if got := worked.Seconds() / 9; got < c.want*0.95 || got > c.want*1.05 {
			t.Errorf("%d at once on %d processors: %.2f in use, want %.2f", c.workers, c.processors, got, c.want)
		}
	}
}

// Yields are slow while all CPUs are busy. Work that writes wait for then yields less often.
func TestUrgentWorkIsNotStarved(t *testing.T) {
	for _, c := range []struct {
		urgent          bool
		yieldTime, want time.Duration
	}{
		{true, 20 * time.Microsecond, workSlice},
		{true, 2 * time.Millisecond, workSlice},
		{true, 12 * time.Millisecond, 6 * time.Millisecond},
		{true, time.Minute, 10 * time.Millisecond},
		{false, 12 * time.Millisecond, workSlice},
	} {
		var now, resumed, slice time.Duration
		pace := new(Node).newPaceWith(normalCost, func() bool { return c.urgent }, func() time.Duration { return now }, func() {
			slice = now - resumed
			now += c.yieldTime
			resumed = now
		})
		for range 1000 {
			now += 50 * time.Microsecond
			pace()
		}
		if slice != c.want {
			t.Errorf("urgent %t, yields of %v: got %v of work between them, want %v", c.urgent, c.yieldTime, slice, c.want)
		}
	}
}

func TestNetYielderReturns(t *testing.T) {
	y := newNetYielder()
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for range 500 {
				y.yield()
			}
		})
	}
	workers.Wait()
	if err := y.reader.SetReadDeadline(time.Now().Add(time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if n, _ := y.reader.Read(make([]byte, 8)); n != 0 {
		t.Errorf("%d bytes are left in the pipe, which would fill up", n)
	}
	if err := y.close(); err != nil {
		t.Fatal(err)
	}
	y.yield() // a task may outlive the node's files
}
