package simulation

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/larder-db/larder/server/node"
)

// latencies is how long machines take where nothing is wrong. In simulated time a processor takes none, so that two things would hardly ever be under way
// in one server at the same time.
type latencies struct {
	mu        sync.Mutex
	rng       *rand.Rand
	maxSync   time.Duration // one of maxSyncTimes
	busyOneIn int           // of so many turns of an event loop one is held up; 0: none
}

// maxSyncTimes are up to how long a sync takes: no time, or as on an SSD, or on a disk that others use too. The longer that is, the more a crash
// meets between a write and its sync, or a checkpoint and the cut of the log.
var maxSyncTimes = []time.Duration{0, time.Millisecond, 20 * time.Millisecond}

// maxLoopDelay is up to how long an event loop may be busy: long enough for what it waits for to come meanwhile, and for its time to be over, too.
const maxLoopDelay = 20 * time.Millisecond

func newLatencies(seed uint64) *latencies {
	rng := rand.New(rand.NewPCG(seed, 0x70616365))
	return &latencies{rng: rng, maxSync: maxSyncTimes[rng.IntN(len(maxSyncTimes))], busyOneIn: []int{0, 30}[rng.IntN(2)]}
}

// random draws a time, now and then: once in so many calls.
func (p *latencies) random(limit time.Duration, oneIn int) time.Duration {
	if limit == 0 || oneIn == 0 {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rng.IntN(oneIn) > 0 {
		return 0
	}
	return time.Duration(p.rng.Int64N(int64(limit)))
}

func (p *latencies) sync() { time.Sleep(p.random(p.maxSync, 1)) }

// late is the servers' server.Options.Late.
func (p *latencies) late(at node.Point) {
	switch at {
	case node.PointVote:
		p.sync()
	case node.PointTurn:
		time.Sleep(p.random(maxLoopDelay, p.busyOneIn))
	}
}
