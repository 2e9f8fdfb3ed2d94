package session

import (
	"sync/atomic"

	"github.com/larder-db/larder/internal/slotstats"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/observe/hotkeys"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/acks"
	"github.com/larder-db/larder/server/session/internal/coldkeys"
	"github.com/larder-db/larder/server/session/internal/multi"
	"github.com/larder-db/larder/server/session/internal/push"
	"github.com/larder-db/larder/server/session/internal/readplan"
	"github.com/larder-db/larder/server/session/internal/replies"
	"github.com/larder-db/larder/server/session/internal/responses"
	"github.com/larder-db/larder/server/session/internal/tickets"
	"github.com/larder-db/larder/server/session/internal/timers"
	"github.com/larder-db/larder/server/session/internal/uplink"
	"github.com/larder-db/larder/server/session/internal/witness"
	"github.com/larder-db/larder/server/transport"
)

// Loop is the server's state for one event loop. Only the loop's goroutine may use it.
type Loop struct {
	host      *Host
	transport *transport.Loop
	id        int

	loopBatches
	loopBuffers
	loopCounts
	loopCommand
	loopWaits
	loopOutput
	loopMonitors
	loopLatency
	loopForwarding

	needsConfirmation bool        // a local shard has several voters, so reads need a leadership confirmation
	out               resp.Writer // shared buffer for the replies of reads and server commands
	sessions          map[uint64]*session
	discard           *session    // placeholder that receives the replies to internal calls
	draining          *drainPhase // nil until the server stops
	loginDeadlines    accounts.Deadlines
	mayHavePaused     bool          // a session has waited for a pause since resumePaused
	spareJobBuffer    []byte        // for the reply of the next job; see awaitJob
	census            *clientCensus // the last one, or nil

	slotSampler slotstats.Sampler // last, because its samples would separate the other fields by several pages
}

// loopBatches is a loop's per-shard and batching state.
type loopBatches struct {
	shards         []*loopShard     // indexed by Shard.LoopIndex; entries are created on demand
	reading        *loopShard       // the shard whose read lock the loop holds, or nil
	permits        int              // writes that have passed the gate and have not completed
	awaitsRoom     atomic.Bool      // see expectRoom; any goroutine may use it
	growthByScript map[string]int64 // recent memory growth in bytes by script hash; "" for all functions

	scriptRatings readplan.ScriptRatings
	changes       readplan.ChangeTable
}

// loopForwarding is a loop's state for forwarding commands to the leader.
type loopForwarding struct {
	forwarded    map[*upstream]struct{} // of the sessions that forward
	uplinks      *uplink.Pool
	tracers      witness.Tracers
	freeCalls    []*forwardedCall
	spareActions []dispatch.Action // empty; upstream.step borrows it
}

// loopCommand is a loop's scratch state for the current command.
type loopCommand struct {
	finders     commandFinders
	keyIndexes  route.KeyCache
	inspected   route.Command   // see session.inspect
	parsed      []parsedCommand // buffer for the commands that a session parses together
	current     *parsedCommand  // the element of parsed that is running, or nil
	following   []parsedCommand // the elements of parsed behind current
	peekedArgs  [16][]byte      // scratch space for peekCommands
	keyCells    [16]uint16      // scratch space for addReadKeys
	offer       resp.Offer      // see takeOffer
	checker     accounts.Checker
	scriptCalls scriptCalls // commands called by scripts that run on the loop
}

// loopWaits is a loop's state for waiting sessions (wait.go).
type loopWaits struct {
	lastWaitID uint64 // number of waits started; the ID of the latest
	deadlines  timers.Deadlines[wait]
	poller     timers.Poller
	acks       *acks.Snapshot // shared by all WAIT sessions during one poll; created on demand
	leaderless timers.Outages
}

// loopCounts holds a loop's statistics.
type loopCounts struct {
	thresholds stats.LogLimits // see logLimits
	timing     responses.Loop
	metrics    stats.Counters
	refusals   limitRefusals
	hotKeys    hotkeys.Counter

	countedRouting *node.Routing // see forgetDepartedSlots

	queuedMemory multi.Account // of the sessions' open transactions
}

// loopOutput is a loop's state for push messages and unread replies.
type loopOutput struct {
	subscribers     *pubsub.Index
	deliverMessages func() // delivers published messages to subscribers; allocated once
	ticks           int
	spoolTicks      int

	iteration    uint64 // number of completed event loop iterations
	scheduler    replies.Scheduler
	ticketPoller *tickets.Poller
	popSender    transport.SendWatcher // records how far the replies of tickets are sent
	batchSerials uint64                // the latest batch.serial
}

// loopMonitors is a loop's state for MONITOR.
type loopMonitors struct {
	monitors map[*session]remoteMonitors
	lines    push.MonitorLines
}

// shardState returns the loop's state for an open shard, creating it if necessary.
func (l *Loop) shardState(sh *node.Shard) *loopShard {
	if ls := l.findShardState(sh); ls != nil {
		return ls
	}
	return l.createShardState(sh)
}

// findShardState returns the loop's state for a shard, or nil if there is none.
func (l *Loop) findShardState(sh *node.Shard) *loopShard {
	if sh.LoopIndex < len(l.shards) {
		if ls := l.shards[sh.LoopIndex]; ls != nil && ls.shard == sh {
			return ls
		}
	}
	return nil
}

func (l *Loop) createShardState(sh *node.Shard) *loopShard {
	for len(l.shards) <= sh.LoopIndex {
		l.shards = append(l.shards, nil)
	}
	ls := &loopShard{loop: l, shard: sh, reader: sh.Engine.NewReader(), gate: sh.Gate()}
	ls.cold = coldkeys.NewSet(sh.Engine.Keys(), l.resumeAfterFetch)
	l.shards[sh.LoopIndex] = ls
	return ls
}

// dropShard removes the loop's state for a closing shard. Calls that were not proposed yet fail. The Raft group
// completes the others.
func (l *Loop) dropShard(sh *node.Shard) {
	if ls := l.findShardState(sh); ls != nil {
		l.shards[sh.LoopIndex] = nil
		ls.shutDown()
	}
}

// endIteration runs after all ready connections have been read. It starts the iteration's leadership confirmations,
// proposals and cold key fetches, and distributes its MONITOR lines.
func (l *Loop) endIteration() {
	l.assertUnlocked()
	if l.draining != nil {
		l.closeDrainedSessions()
	}
	l.iteration++
	l.endingIteration = true
	for _, ls := range l.shards {
		if ls != nil {
			ls.requestConfirmation()
			ls.cold.Start() // the keys of reads in the batch are loaded while it commits
			if ls.sealLane(); !ls.awaitsClients() {
				ls.seal()
			}
			ls.cold.Start() // sealing may have resumed sessions
			if ls.requests != 0 {
				ls.shard.CountRequests(ls.requests)
				ls.requests = 0
			}
			ls.reportLightRequests()
		}
	}
	l.endingIteration = false
	l.timing.EndIteration()
	l.broadcastMonitorLines()
}

// expectRoom makes the next call of Room wake the loop. It must precede each check whether a shard holds writes back,
// because the hold may end at any time.
func (l *Loop) expectRoom() {
	if !l.awaitsRoom.Load() {
		l.awaitsRoom.Store(true)
	}
}

// sealAll tries to propose the open batch of each shard.
func (l *Loop) sealAll() {
	for _, ls := range l.shards {
		if ls != nil {
			ls.seal()
		}
	}
}

// tick runs the loop's periodic work about every 100 ms: it retries held-back batches, checks for leader and slot
// changes, samples rates, and enforces login deadlines, idle timeouts and output limits.
func (l *Loop) tick() {
	if l.id == 0 {
		l.host.HotKeys.Session() // ends a session whose duration has passed
		l.host.Tracking.tick()
		l.maintainSpool()
		l.forgetDepartedSlots()
	}
	for _, ls := range l.shards {
		if ls != nil {
			ls.lane.wake()
			ls.seal() // it may have been held back while memory was short
		}
	}
	l.releaseIdleBuffers()
	l.expireLogins()
	l.maintainLinks()
	l.maintainTracers()
	l.pollUpstreams()
	l.pollChangeRelay()
	for s, remote := range l.monitors {
		remote.poll(s)
	}
	l.checkMovedChannels()
	l.checkKeyWaits()
	l.sampleRates()
	l.reportActivity()
	l.hotKeys.Turn()
	l.flushSlotSamples()
	l.scheduler.Tick(l.transport.Now(), l.host.ReadPatience, l.outputs)
	v := l.host.Config.Load()
	timeout := v.Timeout
	if timeout <= 0 && v.OutputLimits[config.ClassNormal].Soft == 0 && len(l.monitors) == 0 && !l.subscribers.Any() {
		return
	}
	now := l.transport.Now()
	for _, s := range l.sessions {
		if timeout > 0 && s.duties.Limits && !s.listener.IsListening() && s.unfinished() == 0 && s.waits.kind == nil && now.Sub(s.replies.LastActive()) > timeout {
			s.conn.Close()
		}
		s.replies.EnforceSoft(s.outputLimit(), now)
	}
}
