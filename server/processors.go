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

// A request passes through several goroutines: an event loop, Raft, the log and the links. With idle Ps, each handoff wakes a
// thread, which costs more than the work itself. A node therefore uses only as many Ps and event loops as its load needs. Their
// number doubles after each sample in which they were busy, and falls once fewer would have sufficed for two seconds.
//
// Some work occupies a P without pause: a long command, or a call that blocks on a file, until the runtime's monitor notices.
// While there is such work, the node has a P for each event loop that it may use, and a spare one.
const (
	cpuSampleInterval = 100 * time.Millisecond
	busyUtilization   = 0.85 // of the CPUs in use, from which they are too few
	quietUtilization  = 0.8  // of fewer CPUs, below which they suffice
	quietSamples      = 20   // how long CPUs and Ps stay after they were last needed

	// From these amounts in a sample, work counts as occupying Ps.
	longScriptPolls  = 50  // polls of scripts: a few milliseconds
	busySlices       = 20  // slices of background work
	busyColdReads    = 10  // reads of the stores
	busySyncFraction = 0.1 // of the time, in syncs that block their threads
)

// threadPolicy decides how many Ps and event loops a node uses. It does no I/O.
type threadPolicy struct {
	minCPUs, maxCPUs int
	hasQuota         bool // there may be no more than maxCPUs Ps

	cpus          int     // that the load needs
	quietFor      int     // consecutive samples for which half of cpus would have sufficed
	quietPeak     float64 // the highest usage in those
	occupiedUntil int     // the remaining samples for which work keeps its Ps
}

// loadSample describes the load of one cpuSampleInterval.
type loadSample struct {
	usedCPUs   float64
	occupiesPs bool
	replicated bool
}

// threadCounts is a decision of a threadPolicy.
type threadCounts struct {
	procs     int // GOMAXPROCS
	busyLoops int // the event loops to which connections move
	homeLoops int // those that take new connections
}

// next returns the counts that follow from a sample.
func (p *threadPolicy) next(s loadSample) threadCounts {
	p.followUsage(s.usedCPUs)
	if s.occupiesPs {
		p.occupiedUntil = quietSamples
	}
	c := threadCounts{procs: p.cpus, busyLoops: p.cpus, homeLoops: p.maxCPUs}
	if s.replicated { // Raft and the links need the other half
		c.busyLoops, c.homeLoops = (c.busyLoops+1)/2, (c.homeLoops+1)/2
	}
	if p.occupiedUntil > 0 {
		p.occupiedUntil--
		c.procs = max(c.procs, c.homeLoops) + 1
	}
	if p.hasQuota {
		c.procs = min(c.procs, p.maxCPUs)
	}
	return c
}

// followUsage adjusts p.cpus.
func (p *threadPolicy) followUsage(used float64) {
	if used >= busyUtilization*float64(p.cpus) {
		p.cpus = min(2*p.cpus, p.maxCPUs)
	}
	if !p.halfSuffices(used) {
		p.quietFor, p.quietPeak = 0, 0
		return
	}
	p.quietFor++
	p.quietPeak = max(p.quietPeak, used)
	if p.quietFor < quietSamples {
		return
	}
	for p.halfSuffices(p.quietPeak) {
		p.cpus = p.half()
	}
	p.quietFor, p.quietPeak = 0, 0
}

func (p *threadPolicy) half() int { return max((p.cpus+1)/2, p.minCPUs) }

func (p *threadPolicy) halfSuffices(used float64) bool {
	return p.half() < p.cpus && used < quietUtilization*float64(p.half())
}

// loadCounters are the totals from which a loadSample follows.
type loadCounters struct {
	at           time.Time
	cpuSeconds   float64
	scriptPolls  uint64
	slices       uint64
	coldReads    int64
	blockedSyncs time.Duration
}

func (srv *Server) readLoadCounters() loadCounters {
	n := srv.host.Node
	c := loadCounters{
		at: time.Now(), cpuSeconds: cpuTime(), scriptPolls: srv.scriptPolls(),
		slices: n.Scheduler().Slices(), blockedSyncs: n.BlockedSyncTime(),
	}
	for _, sh := range n.Local() {
		c.coldReads += sh.Engine.Keys().ColdReads().Reads
	}
	return c
}

// since returns the load between two readings.
func (c loadCounters) since(before loadCounters) loadSample {
	seconds := max(c.at.Sub(before.at), cpuSampleInterval).Seconds() // long work causes early samples
	isLong := c.scriptPolls > before.scriptPolls+longScriptPolls
	usesFiles := c.slices >= before.slices+busySlices ||
		c.coldReads >= before.coldReads+busyColdReads ||
		(c.blockedSyncs-before.blockedSyncs).Seconds() >= busySyncFraction*seconds
	return loadSample{usedCPUs: (c.cpuSeconds - before.cpuSeconds) / seconds, occupiesPs: isLong || usesFiles}
}

// adjustThreads adjusts GOMAXPROCS and the event loops to the load until ctx is done. After the first adjustment, the Go runtime
// no longer tracks changes of a container's CPU limit.
func (srv *Server) adjustThreads(ctx context.Context) {
	n, total := srv.host.Node, cpus.Count()
	fixedLoops := srv.host.Config.Load().IOThreads
	policy := threadPolicy{minCPUs: min(max(fixedLoops, 1), total), maxCPUs: total, cpus: total}
	// GOMAXPROCS alone does not show a quota, because the runtime rounds it up, to at least two.
	policy.hasQuota = os.Getenv("GOMAXPROCS") != "" || cgroup.CPUQuota(os.DirFS("/")) < float64(runtime.NumCPU())
	before := srv.readLoadCounters()
	for range background.Every(ctx, cpuSampleInterval, cpus.LongWork()) {
		now := srv.readLoadCounters()
		sample := now.since(before)
		before = now
		sample.replicated = n.Replicated.Load()
		sample.occupiesPs = cpus.TakeLongWork() || sample.occupiesPs || n.HasBusyShard() || n.MovesAsLeader()
		counts := policy.next(sample)
		cpus.SetProcs(counts.procs)
		if fixedLoops == 0 {
			srv.host.Net.Spread(counts.homeLoops)
			srv.host.Net.Concentrate(counts.busyLoops)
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
