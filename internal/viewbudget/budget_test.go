package viewbudget

import (
	"testing"
	"testing/synctest"
	"time"
)

const testMemory = 64 << 20

func TestStates(t *testing.T) {
	for _, c := range []struct {
		memory int64
		usage  Usage
		want   [3]bool // full, exhausted, overdrawn
	}{
		{testMemory, Usage{Versions: minVersions, Bytes: 1 << 30}, [3]bool{}},
		{testMemory, Usage{Versions: 2, RepeatedBytes: 9 << 20}, [3]bool{true}},
		{testMemory, Usage{Versions: 2 * minVersions}, [3]bool{true, true}},
		{testMemory, Usage{Versions: 2*minVersions + 1}, [3]bool{true, true, true}},
		{1 << 30, Usage{Versions: 2*minVersions + 1}, [3]bool{}},
		{0, Usage{Versions: 1 << 30, RepeatedBytes: 1 << 40}, [3]bool{}},
	} {
		var b Budget
		b.SetMemory(c.memory)
		b.Charge(c.usage)
		if got := [3]bool{b.IsFull(), b.IsExhausted(), b.IsOverdrawn()}; got != c.want {
			t.Errorf("%+v in %d bytes: the states are %v, want %v", c.usage, c.memory, got, c.want)
		}
	}
}

func TestReadsTakeTurnsWhileTheBudgetIsFull(t *testing.T) {
	const reads = 10
	usage := Usage{Versions: minVersions + 1}
	for name, endWaits := range map[string]func(*Budget){
		"release":     func(b *Budget) { b.Release(usage) },
		"more memory": func(b *Budget) { b.SetMemory(1 << 30) },
		"timeout":     func(*Budget) { time.Sleep(maxWait) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var b Budget
			b.SetMemory(testMemory)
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
			wantRunning(maxTurns)
			done := <-running
			done()
			wantRunning(maxTurns)
			endWaits(&b)
			wantRunning(reads - 1)
		})
	}
}
