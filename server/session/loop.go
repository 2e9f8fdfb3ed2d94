package session

import (
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/hotkeys"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/transport"
)

// Loop is what the server keeps for each event loop. All of it belongs to the loop's goroutine.
type Loop struct {
	host      *Host
	transport *transport.Loop
	id        int

	loopBatches
	loopCounts
	loopCommand
	loopWaits
	loopOutput
	loopMonitors

	needsProof bool        // a shard here has more voters than one: what arrives has to be proven
	out        resp.Writer // replies of reads and of the server's own commands
	sessions   map[uint64]*session
	discard    *session              // takes the replies that no client reads
	forwarded  map[*session]struct{} // whose commands the leader runs
}

// loopBatches is what a loop keeps for its shards.
type loopBatches struct {
	shards  []*loopShard // by shard.place; nil: none yet
	reading *loopShard   // whose shared lock is held, for a run of reads of one session; nil: none
	free    []*batch
	grown   map[string]int64 // what scripts have added to memory lately, by the script's hash, bytes; "": functions
}

// loopCommand is about the command that runs.
type loopCommand struct {
	lastFound   foundName
	keys        keyPlaces
	run         []parsedCommand // room for the commands that a session takes together
	next        *parsedCommand  // of them, that is run
	call        rights.Call     // of the command whose user may not do everything
	scripts     scriptCalls     // of the scripts that the loop runs itself
	calledLines []byte          // lines about these calls for monitors, which follow the lines about the scripts
}

// loopWaits is about sessions that wait (wait.go).
type loopWaits struct {
	waits         uint64                   // how often sessions have begun to wait
	deadlines     deadlines                // whose wait ends by itself
	alarm         *time.Timer              // rings for the next of them; nil: there was none yet
	alarmAt       time.Time                // zero: it has rung
	lastAlarm     time.Time                // when it rang last
	polled        []polledWait             // polled every few milliseconds
	pollScheduled bool                     // the next poll is scheduled
	polling       bool                     // a poll runs
	acks          *acks                    // as of one moment, for all sessions in WAIT; nil: none has asked
	withoutLeader map[uint32]withoutLeader // by shard
}

// loopCounts is what a loop has counted.
type loopCounts struct {
	stats    []CommandStat // by entry.id
	lapped   time.Duration // when the clock was read last for a read's duration
	refusals refusals
	figures  loopFigures
	hotKeys  hotkeys.Counter
}

// loopOutput is about the messages of sessions, and their unread replies.
type loopOutput struct {
	subscribers     *pubsub.Index
	deliverMessages func() // delivers messages to them; made once
	invalidate      func() // likewise, the keys that clients should keep no longer
	ticks           int
	spoolTicks      int

	turn           uint64     // how many there were
	easyUnread     int        // what a client may have unread before more is asked, bytes
	later          []*session // continue in the next turn
	resumeSessions func()     // resumes them; made once
	heldBack       []*session // have more unread replies than their share
}

// loopMonitors is about clients of MONITOR.
type loopMonitors struct {
	monitors  map[*session]struct{}
	lines     []byte // of this turn
	linesLost bool   // there were too many
}

// shardState is what the loop keeps for a shard that is open.
func (l *Loop) shardState(sh *node.Shard) *loopShard {
	if ls := l.existing(sh); ls != nil {
		return ls
	}
	return l.create(sh)
}

// existing is what the loop keeps for a shard already, or nil.
func (l *Loop) existing(sh *node.Shard) *loopShard {
	if sh.Place < len(l.shards) {
		if ls := l.shards[sh.Place]; ls != nil && ls.shard == sh {
			return ls
		}
	}
	return nil
}

// create begins to keep something for a shard.
func (l *Loop) create(sh *node.Shard) *loopShard {
	for len(l.shards) <= sh.Place {
		l.shards = append(l.shards, nil)
	}
	ls := &loopShard{loop: l, shard: sh, reader: sh.Engine.NewReader()}
	l.shards[sh.Place] = ls
	return ls
}

// drop forgets a shard that is about to close. Calls that were not proposed are refused; the group answers the others.
func (l *Loop) drop(sh *node.Shard) {
	if ls := l.existing(sh); ls != nil {
		l.shards[sh.Place] = nil
		ls.dropped()
	}
}

// turnEnd is called when every ready connection was read.
func (l *Loop) turnEnd() {
	l.turn++
	for _, ls := range l.shards {
		if ls != nil {
			ls.askProof()
			ls.sealLane()
			ls.seal()
			ls.fetchCold()
		}
	}
	l.passLines()
}

// sealAll proposes what was held back.
func (l *Loop) sealAll() {
	for _, ls := range l.shards {
		if ls != nil {
			ls.seal()
		}
	}
}

func (l *Loop) beginRead(ls *loopShard) {
	if l.reading == ls {
		return
	}
	l.endRead()
	l.reading = ls
	ls.reader.Begin(ls.shard.Group.Now(), l.host.Node.Random())
	l.lapped = node.Monotonic()
}

func (l *Loop) endRead() {
	if l.reading != nil {
		l.reading.reader.End()
		l.reading = nil
	}
}

// spareBatch is an empty batch for a shard.
func (l *Loop) spareBatch(ls *loopShard) (b *batch) {
	if n := len(l.free); n > 0 {
		b, l.free = l.free[n-1], l.free[:n-1]
	} else {
		b = newBatch(l)
	}
	b.of = ls
	return b
}

// tick is called on each loop about every 100 ms.
func (l *Loop) tick() {
	if l.id == 0 {
		l.host.HotKeys.Session() // which may be over
		l.host.Tracking.checkLeaders()
		l.maintainSpool()
	}
	for _, ls := range l.shards {
		if ls != nil {
			ls.lane.wake()
			ls.seal() // what was held back while memory was short
		}
	}
	l.lookForLeader()
	l.leaveSlots()
	l.checkKeyWaits()
	l.sampleRates()
	l.hotKeys.Turn()
	l.lookAtUnread(l.transport.Now())
	v := l.host.Config.Load()
	timeout := v.Timeout
	if timeout <= 0 && v.OutputLimits[config.ClassNormal].Soft == 0 && len(l.monitors) == 0 && !l.subscribers.Any() {
		return
	}
	now := l.transport.Now()
	for _, s := range l.sessions {
		if timeout > 0 && s.origin == nil && !s.listens() && s.unfinished() == 0 && s.waits.kind == nil && now.Sub(s.lastActive()) > timeout {
			s.conn.Close()
		}
		s.checkSoftOutput(s.outputLimit(v), now)
	}
}
