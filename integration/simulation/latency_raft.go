package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
)

// The Raft library measures how long its steps take, and reports that at the end of each, on the goroutine that has taken it. There it is held up now
// and then, as by a busy processor: between an entry that is sent and what has to follow it, or before an entry is applied. All histories of
// the process share these delays, so they do not come from a seed.
type raftDelays struct{ metrics.BlackholeSink }

// raftSteps are the last words of the steps' names.
var raftSteps = []string{"dispatchLog", "applyBatch", "store_config", "storeLogs", "processLogs", "requestVote", "electSelf", "persist"}

const (
	maxRaftDelay   = 50 * time.Millisecond
	raftDelayOneIn = 10
)

// AddSampleWithLabels implements metrics.MetricSink.
func (*raftDelays) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(raftSteps, key[len(key)-1]) && rand.IntN(raftDelayOneIn) == 0 {
		time.Sleep(rand.N(maxRaftDelay))
	}
}

// DelayRaft has the Raft library be held up, in all of the process.
func DelayRaft() error {
	config := metrics.DefaultConfig("")
	config.EnableRuntimeMetrics = false
	_, err := metrics.NewGlobal(config, new(raftDelays))
	return err
}
