package stepcosts

import (
	"runtime"
	"time"
)

// idleTime is for how long the idle server is observed. Tasks with a longer period affect too few rounds to matter.
const idleTime = 1500 * time.Millisecond

type stack = [32]uintptr

// periodicAllocations has the stacks that allocate without any request, and how often each has done so. A busy machine makes
// a round last longer, so their share of it has no bound.
type periodicAllocations map[stack]int64

func observeIdleProcess() periodicAllocations {
	before := readProfile()
	profile(func() { time.Sleep(idleTime) })
	p := periodicAllocations{}
	for s, count := range readProfile() {
		if count > before[s] {
			p[s] = count
		}
	}
	return p
}

// countOthers returns the allocations of all other stacks during a call of run.
func (p periodicAllocations) countOthers(run func()) int64 {
	total, counts := profile(run), readProfile()
	for s := range p {
		total -= counts[s] - p[s]
		p[s] = counts[s]
	}
	return total
}

// profile calls run with every allocation recorded in the heap profile. It returns their number, which includes the tiny
// objects that share a block and have no record.
func profile(run func()) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	runtime.MemProfileRate = 1
	run()
	runtime.MemProfileRate = 0
	runtime.ReadMemStats(&after)
	return int64(after.Mallocs - before.Mallocs)
}

// readProfile returns the recorded allocations of each stack since the start of the process.
func readProfile() map[stack]int64 {
	runtime.GC() // publishes the latest records
	var records []runtime.MemProfileRecord
	n, ok := runtime.MemProfile(nil, true)
	for !ok {
		records = make([]runtime.MemProfileRecord, n)
		n, ok = runtime.MemProfile(records, true)
	}
	counts := map[stack]int64{}
	for _, r := range records[:n] {
		counts[r.Stack0] += r.AllocObjects
	}
	return counts
}
