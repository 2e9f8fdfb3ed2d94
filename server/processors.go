package server

import (
	"context"
	"os"
	"runtime"
	"time"

	"github.com/larder-db/larder/internal/sys/cgroup"
	"github.com/larder-db/larder/internal/sys/cpus"
	"github.com/larder-db/larder/server/internal/commands"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A command on a replicated shard passes through several goroutines on the leader and the followers: an event loop,
// Raft, the log and the peer connections. With idle CPUs, each handoff wakes a thread, which costs more than the work
// itself. A node with replicated shards therefore limits its event loops and GOMAXPROCS to half of its CPUs unless
// those are saturated. The kernel can use the rest for network and disk I/O.
//
// A leader uses all CPUs while slots or replicas are moving. Moves do much file I/O, and a goroutine blocked on a file
// holds its P for up to 10 ms, until the runtime's monitor retakes it. Without a spare P, clients wait too. A node that
// leads no shard keeps the limit: it delays clients only as one of several voters, and would otherwise take CPU time
// from other programs. All CPUs are also used while log syncs are slow, because these delay reads in the same way, and for
// a while after a long script or command, which occupies one P. If that is the only one, the limit is lifted without waiting for a sample.
//
// Any node gets a spare P (package cpus) while it does background work. One that uses all of its CPUs gets another while the log
// syncs for much of the time. Under a CPU quota, they never raise GOMAXPROCS above its initial value.
const (
	cpuSampleInterval = 100 * time.Millisecond
	busyUtilization   = 0.95 // utilization of the reduced CPU count above which it is too low
	quietUtilization  = 0.9  // utilization of the reduced CPU count below which it suffices
	busySamples       = 3    // consecutive busy samples before the limit is lifted
	quietSamples      = 20   // consecutive quiet samples before the limit is applied

	longScriptPolls = 50 // polls of scripts between two samples from which they count as long: a few milliseconds

	busySlices       = 20   // slices of background work in a sample that call for a spare P
	busySyncFraction = 0.25 // fraction of a sample in syncs that does so

	// Shorter syncs delay reads less than further Ps do. Their measured time also grows with the load of the CPUs, which further Ps raise.
	slowSyncThreshold   = 1500 * time.Microsecond
	maxSlowSyncFraction = 0.1 // fraction of time in slow syncs above which all CPUs are used
	slowSyncSmoothing   = 8   // smoothing factor of the moving average, in samples
)

// cpuLimiter decides how many CPUs a node uses.
type cpuLimiter struct {
	reducedCPUs, totalCPUs int
	limited                bool
	streak                 int     // consecutive samples in favor of a change
	slowSyncFraction       float64 // moving average of the fraction of time spent in slow syncs

	hasQuota     bool   // the machine has more CPUs than the process may use
	spareSamples [2]int // for how many samples background work and the log keep their spare Ps
}

func newCPULimiter(totalCPUs int) *cpuLimiter {
	return &cpuLimiter{totalCPUs: totalCPUs, reducedCPUs: (totalCPUs + 1) / 2}
}

// recordSyncs records that n log syncs took a total of took during the last interval. It reports whether the log's disk
// is slow. It is called before each call of recordUsage.
func (t *cpuLimiter) recordSyncs(n uint64, took, interval time.Duration) bool {
	fraction := 0.0
	if took > slowSyncThreshold*time.Duration(n) {
		fraction = took.Seconds() / interval.Seconds()
	}
	t.slowSyncFraction += (fraction - t.slowSyncFraction) / slowSyncSmoothing
	return t.slowSyncFraction > maxSlowSyncFraction
}

// recordUsage records a sample of CPU usage, in CPUs, and returns how many CPUs to use. If mayLimit is false, that is
// all of them.
func (t *cpuLimiter) recordUsage(mayLimit bool, used float64) int {
	reduced, required := float64(t.reducedCPUs), quietSamples
	change := mayLimit && used < quietUtilization*reduced
	if t.limited {
		change, required = used > busyUtilization*reduced, busySamples
	}
	if t.streak++; !change {
		t.streak = 0
	}
	if !mayLimit {
		t.limited = false
	} else if t.streak >= required {
		t.limited, t.streak = !t.limited, 0
	}
	if t.limited {
		return t.reducedCPUs
	}
	return t.totalCPUs
}

// recordFileWork records the slices of background work and the fraction of time in log syncs during the last interval. It returns
// the number of spare Ps, and is called after each call of recordUsage.
func (t *cpuLimiter) recordFileWork(slices uint64, syncFraction float64) (spare int) {
	for i, busy := range []bool{slices >= busySlices, syncFraction >= busySyncFraction && !t.limited} {
		if busy {
			t.spareSamples[i] = quietSamples
		}
		if t.spareSamples[i] > 0 {
			t.spareSamples[i]--
			spare++
		}
	}
	switch {
	case !t.hasQuota:
		return spare
	case t.limited:
		return min(spare, t.totalCPUs-t.reducedCPUs)
	}
	return 0
}

// SpareProcessors adjusts GOMAXPROCS to the load until ctx is done. It is meant for a process that runs only this
// server. After the first adjustment, the Go runtime no longer tracks changes of a container's CPU limit. It must
// return before the server stops, which Options.SpareProcessors ensures.
func (srv *Server) SpareProcessors(ctx context.Context) {
	t := newCPULimiter(cpus.Count())
	// GOMAXPROCS alone does not show a quota, because the runtime rounds it up, to at least two.
	t.hasQuota = min(float64(t.totalCPUs), cgroup.CPUQuota(os.DirFS("/"))) < float64(runtime.NumCPU())
	spread := srv.host.Config.Load().IOThreads == 0
	current, prevCPU, prevStats := t.totalCPUs, cpuTime(), srv.host.Node.AOF.Stats()
	prevTime, prevPolls := time.Now(), srv.scriptPolls()
	currentSpare, prevSlices := 0, srv.host.Node.Scheduler().Slices()
	var longWork <-chan struct{}
	if t.totalCPUs > 1 {
		longWork = cpus.LongWork()
	}
	for range background.Every(ctx, cpuSampleInterval, longWork) {
		replicated := srv.host.Node.Replicated.Load()
		if spread {
			loops := t.totalCPUs
			if replicated {
				loops = t.reducedCPUs
			}
			srv.host.Net.Spread(loops)
		}
		polls := srv.scriptPolls()
		longEntries := cpus.TakeLongWork() || srv.host.Node.HasBusyShard() || polls > prevPolls+longScriptPolls
		prevPolls = polls
		cpu, now, stats := cpuTime(), time.Now(), srv.host.Node.AOF.Stats()
		interval := now.Sub(prevTime)
		slow := t.recordSyncs(stats.Syncs-prevStats.Syncs, stats.SyncTime-prevStats.SyncTime, interval)
		target := t.recordUsage(replicated && !slow && !longEntries && !srv.host.Node.MovesAsLeader(), (cpu-prevCPU)/interval.Seconds())
		slices := srv.host.Node.Scheduler().Slices()
		spare := t.recordFileWork(slices-prevSlices, (stats.SyncTime-prevStats.SyncTime).Seconds()/interval.Seconds())
		prevCPU, prevTime, prevStats, prevSlices = cpu, now, stats, slices
		if target != current || spare != currentSpare {
			current, currentSpare = target, spare
			cpus.Set(current, spare)
		}
	}
}

// cpuTime returns the CPU time that the process has used, in seconds.
func cpuTime() (s float64) {
	for _, c := range commands.CPUUse() {
		if c.Name == "used_cpu_sys" || c.Name == "used_cpu_user" {
			s += c.Seconds
		}
	}
	return s
}
