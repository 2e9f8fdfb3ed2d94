package server

import (
	"context"
	"runtime"
	"time"

	"github.com/larder-db/larder/server/commands"
	"github.com/larder-db/larder/server/node"
)

// A command on a replicated shard passes through several goroutines on the leader and the followers: an event loop,
// Raft, the log and the peer connections. With idle CPUs, each handoff wakes a thread, which costs more than the work
// itself. A node with replicated shards therefore limits its event loops and GOMAXPROCS to half of its CPUs unless
// those are saturated. The kernel can use the rest for network and disk I/O.
//
// A leader uses all CPUs while slots or replicas are moving. Moves do much file I/O, and a goroutine blocked on a file
// holds its P for up to 10 ms, until the runtime's monitor retakes it. Without a spare P, clients wait too. A node that
// leads no shard keeps the limit: it delays clients only as one of several voters, and would otherwise take CPU time
// from other programs. All CPUs are also used while log syncs are slow, because these delay reads in the same way.
const (
	processorLook = 100 * time.Millisecond
	busyShare     = 0.95 // utilization of the reduced CPU count above which it is too low
	easyShare     = 0.9  // utilization of the reduced CPU count below which it suffices
	busyLooks     = 3    // consecutive busy samples before the limit is lifted
	easyLooks     = 20   // consecutive quiet samples before the limit is applied

	slowSync    = 500 * time.Microsecond
	slowShare   = 0.1 // fraction of time in slow syncs above which all CPUs are used
	slowInertia = 8   // smoothing factor of the moving average, in samples
)

// processorLimit decides how many CPUs a node uses.
type processorLimit struct {
	few, all int
	limited  bool
	looks    int     // consecutive samples in favor of a change
	slow     float64 // moving average of the fraction of time spent in slow syncs
}

func newProcessorLimit(all int) *processorLimit { return &processorLimit{all: all, few: (all + 1) / 2} }

// synced records that n log syncs took a total of took during the last interval, whose length is since. It reports
// whether the log's disk is slow. It is called before each call of look.
func (t *processorLimit) synced(n uint64, took, since time.Duration) bool {
	share := 0.0
	if took > slowSync*time.Duration(n) {
		share = took.Seconds() / since.Seconds()
	}
	t.slow += (share - t.slow) / slowInertia
	return t.slow > slowShare
}

// look records a sample of CPU usage, in CPUs, and returns how many CPUs to use. If may is false, that is all of them.
func (t *processorLimit) look(may bool, used float64) int {
	few, enough := float64(t.few), easyLooks
	change := may && used < easyShare*few
	if t.limited {
		change, enough = used > busyShare*few, busyLooks
	}
	if t.looks++; !change {
		t.looks = 0
	}
	if !may {
		t.limited = false
	} else if t.looks >= enough {
		t.limited, t.looks = !t.limited, 0
	}
	if t.limited {
		return t.few
	}
	return t.all
}

// SpareProcessors adjusts GOMAXPROCS to the load until ctx is done. It is meant for a process that runs only this
// server. After the first adjustment, the Go runtime no longer tracks changes of a container's CPU limit. It must
// return before the server stops, which Options.SpareProcessors ensures.
func (srv *Server) SpareProcessors(ctx context.Context) {
	t := newProcessorLimit(runtime.GOMAXPROCS(0))
	spread := srv.host.Config.Load().IOThreads == 0
	now, before, log := t.all, processorTime(), srv.host.Node.AOF.Stats()
	then := time.Now()
	for range node.Every(ctx, processorLook, nil) {
		replicated := srv.host.Node.Replicated.Load()
		if spread {
			loops := t.all
			if replicated {
				loops = t.few
			}
			srv.host.Net.Spread(loops)
		}
		if !replicated && now == t.all {
			continue
		}
		after, moment, logAfter := processorTime(), time.Now(), srv.host.Node.AOF.Stats()
		since := moment.Sub(then)
		slow := t.synced(logAfter.Syncs-log.Syncs, logAfter.SyncTime-log.SyncTime, since)
		use := t.look(replicated && !slow && !srv.host.Node.MovesAsLeader(), (after-before)/since.Seconds())
		before, then, log = after, moment, logAfter
		if use != now {
			now = use
			runtime.GOMAXPROCS(now)
		}
	}
}

// processorTime returns the CPU time that the process has used, in seconds.
func processorTime() (s float64) {
	for _, c := range commands.CPUUse() {
		if c.Name == "used_cpu_sys" || c.Name == "used_cpu_user" {
			s += c.Seconds
		}
	}
	return s
}
