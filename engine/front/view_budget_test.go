package front

import (
	"testing"
	"testing/synctest"
	"time"
)

const viewTestMemory = 64 << 20

func TestStates(t *testing.T) {
	for _, c := range []struct {
		memory int64
		usage  ViewUsage
		want   [3]bool // full, exhausted, overdrawn
	}{
		{viewTestMemory, ViewUsage{Versions: minVersions, Bytes: 1 << 30}, [3]bool{}},
		{viewTestMemory, ViewUsage{Versions: 2, RepeatedBytes: 9 << 20}, [3]bool{true}},
		{viewTestMemory, ViewUsage{Versions: 2 * minVersions}, [3]bool{true, true}},
		{viewTestMemory, ViewUsage{Versions: 2*minVersions + 1}, [3]bool{true, true, true}},
		{1 << 30, ViewUsage{Versions: 2*minVersions + 1}, [3]bool{}},
		{0, ViewUsage{Versions: 1 << 30, RepeatedBytes: 1 << 40}, [3]bool{}},
	} {
		var b ViewBudget
		b.SetMemory(c.memory)
		b.Charge(c.usage)
		if got := [3]bool{b.IsFull(), b.IsExhausted(), b.IsOverdrawn()}; got != c.want {
			t.Errorf("%+v in %d bytes: the states are %v, want %v", c.usage, c.memory, got, c.want)
		}
	}
}

func TestReadsTakeTurnsWhileTheBudgetIsFull(t *testing.T) {
	const reads = 10
	usage := ViewUsage{Versions: minVersions + 1}
	for name, endWaits := range map[string]func(*ViewBudget){
		"release":     func(b *ViewBudget) { b.Release(usage) },
		"more memory": func(b *ViewBudget) { b.SetMemory(1 << 30) },
		"timeout":     func(*ViewBudget) { time.Sleep(maxViewWait) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var b ViewBudget
			b.SetMemory(viewTestMemory)
			b.Charge(usage)
			running := make(chan func(), reads)
			wantRunning := func(want int) {
				t.Helper()
				synctest.Wait()
				if len(running) != want {
					t.Errorf("%s: %d reads are running, want %d", name, len(running), want)
				}
			}
			for range reads {
				go func() { running <- b.Admit() }()
			}
			wantRunning(maxViewTurns)
			done := <-running
			done()
			wantRunning(maxViewTurns)
			endWaits(&b)
			wantRunning(reads - 1)
		})
	}
}
