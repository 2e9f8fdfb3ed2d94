package simulation

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
)

// raftDelays delays the Raft library as a busy CPU would, for example just after it has sent an entry, or before it
// applies one. The library reports a metric at the end of each step, on the goroutine that performed it, and the sink
// sometimes sleeps there. Its delays depend on the seed only in a replay.
type raftDelays struct{ metrics.BlackholeSink }

// raftSteps are the last components of the metrics' names.
var raftSteps = []string{"dispatchLog", "applyBatch", "store_config", "storeLogs", "processLogs", "requestVote", "electSelf", "persist"}

const (
	maxRaftDelay   = 50 * time.Millisecond
	raftDelayOneIn = 10
)

// raftDelaysOff suspends the delays, for tests that measure shorter latencies.
var raftDelaysOff atomic.Bool

// AddSampleWithLabels implements metrics.MetricSink.
func (*raftDelays) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(raftSteps, key[len(key)-1]) && rand.IntN(raftDelayOneIn) == 0 && !raftDelaysOff.Load() {
		time.Sleep(rand.N(maxRaftDelay))
	}
}

// DelayRaft enables the delays of the Raft library for the whole process.
func DelayRaft() error {
	config := metrics.DefaultConfig("")
	config.EnableRuntimeMetrics = false
	_, err := metrics.NewGlobal(config, new(raftDelays))
	return err
}
