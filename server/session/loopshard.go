package session

import (
	"errors"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
)

// loopShard is what an event loop keeps for one shard: the batch that it fills, those that are in flight, and the sessions that wait
// for them. It belongs to the loop's goroutine, comes to be when the loop first needs it, and is dropped before the shard closes;
// batches that are in flight then find their way back all the same.
type loopShard struct {
	loop  *Loop
	shard *node.Shard

	reader        *engine.Reader
	open          *batch
	lastProposed  *batch // the one proposed last, while it is not done
	inFlight      int    // batches proposed and not done
	growing       int64  // bytes that the batches not done, and the open one, may add to memory beside their entries
	growthStalled bool   // a session waits until fewer scripts that grow memory are in flight
	stalled       []wait // for room in a batch
	lane          lane

	cold         keyspace.ColdSet // to be fetched for the reads of this turn
	awaitingCold []wait           // sessions that wait for those keys

	proven        time.Duration // up to when it is proven that this node led, by the group's uptime
	awaitingProof []wait        // sessions for which a proof has yet to be asked
	probing       *batch        // reads alone that wait for one

	waitsTerm uint64 // of this node's leadership, when the loop last looked for blocked clients; or neverLooked
}

// relaxedFlight is how many batches of a loop may be in flight if entries need not be synced before they are acknowledged, or if the group
// pipelines them.
const relaxedFlight = 4

func (ls *loopShard) allowed() int {
	if ls.loop.host.SyncsAlways() && !ls.shard.Group.Pipelines() {
		return 1
	}
	return relaxedFlight
}

// batch is the open batch, with room for one more call, which takes no more than so many bytes of an entry; nil if there is none
// now.
func (ls *loopShard) batch(bytes int) *batch {
	if ls.open != nil && (ls.open.full() || !ls.open.takes(bytes)) {
		ls.seal()
		if ls.open != nil {
			return nil
		}
	}
	if ls.open == nil && ls.lastProposed != nil && !ls.lastProposed.full() && ls.lastProposed.takes(bytes) && ls.shard.Group.Recall(&ls.lastProposed.proposal) {
		ls.open, ls.lastProposed = ls.lastProposed, nil // it still waited for its turn: what comes now goes with it
		ls.inFlight--
	}
	if ls.open == nil {
		ls.open = ls.loop.spareBatch(ls)
	}
	return ls.open
}

// seal proposes the open batch, if enough of the earlier ones are done.
func (ls *loopShard) seal() {
	b := ls.open
	if b == nil || len(b.pending) == 0 || ls.probing != nil || ls.inFlight >= ls.allowed() || ls.shard.HoldWrites() || ls.shard.Watches.Holding.Load() > 0 {
		return
	}
	if b.commands.Writes() == 0 {
		if ls.inFlight > 0 { // only reads that follow writes in flight: they wait for those, not for an entry
			return
		}
		ls.open = nil
		if !ls.shard.Group.ServesAlone() {
			ls.probe(b)
			return
		}
		if ls.answerReads(b) {
			return
		}
	}
	ls.open = nil
	b.leaveOut()
	ls.propose(b)
}

// propose hands a batch to the group.
func (ls *loopShard) propose(b *batch) {
	ls.lastProposed = b
	ls.inFlight++
	ls.shard.Spend(b.commands.Writes(), b.commands.EntrySize())
	if b.leased {
		ls.shard.Group.ProposeJudged(&b.proposal, func(term uint64) { ls.shard.Leases.Judge(&b.commands, term) })
		return
	}
	ls.shard.Group.Propose(&b.proposal)
}

// answerReads answers a batch of reads alone at once. It returns false if one of them needs an entry.
func (ls *loopShard) answerReads(b *batch) bool {
	ls.loop.beginRead(ls)
	defer ls.loop.endRead()
	b.onLoop = true
	defer func() { b.onLoop = false }()
	ls.reader.SetNoTouch(false)
	for i, c := range b.commands.Calls() {
		ls.reader.SetImporter(c.Importer)
		outcome, err := ls.reader.Do(c.Row, c.DB, c.Args, b.Begin(i))
		if err != nil || outcome != engine.Answered {
			b.dropReplies()
			return false
		}
		b.End(i)
	}
	ls.inFlight++ // completed takes it back
	ls.loop.transport.Post(b.complete)
	return true
}

// completed takes a batch back, hands out its replies and lets waiting sessions go on.
func (ls *loopShard) completed(b *batch) {
	ls.inFlight--
	ls.noteGrowth(b)
	if ls.lastProposed == b {
		ls.lastProposed = nil
	}
	if b.lane {
		b.lane, ls.lane.inFlight = false, false
		ls.lane.wake()
	}
	b.answerSessions()
	for i := range b.pending {
		b.pending[i].session.resumeCommands()
	}
	if !errors.Is(b.err, raftfsm.ErrIndeterminate) { // else Raft may still read the entry's bytes
		b.reset()
		ls.loop.free = append(ls.loop.free, b)
	}
	ls.wakeStalled()
}

// wakeStalled lets the sessions go on that wait for room in a batch.
func (ls *loopShard) wakeStalled() {
	stalled := ls.stalled
	ls.stalled, ls.growthStalled = nil, false
	endAll(stalled)
}

// dropped is called when the loop has forgotten the shard, which is about to close.
func (ls *loopShard) dropped() {
	if b := ls.open; b != nil {
		ls.open = nil
		ls.inFlight++ // completed takes it back
		b.err = raftfsm.ErrNotLeader
		b.settleRides()
		ls.completed(b)
	}
	ls.wakeStalled()
	ls.emptyLane()
	parked := append(ls.awaitingProof, ls.awaitingCold...)
	ls.awaitingProof, ls.awaitingCold = nil, nil
	endAll(parked)
	ls.loop.leaveShard(ls.shard)
}

// tooLarge answers a command that no entry of the log can hold.
const tooLarge = "ERR the command is too large for the log"

// ErrorReply words what became of a batch that was not applied, or may not have been.
func ErrorReply(err error) []byte {
	switch {
	case errors.Is(err, raftfsm.ErrIndeterminate):
		return IndeterminateReply
	case errors.Is(err, raftfsm.ErrNotLeader):
		return []byte("-" + NoLeader.Error() + "\r\n")
	case errors.Is(err, raftfsm.ErrTooLarge):
		return []byte("-" + tooLarge + "\r\n")
	case errors.Is(err, raftfsm.ErrNoRoom):
		return []byte("-" + command.Misconf + "\r\n")
	case errors.Is(err, raftfsm.ErrClosed):
		return []byte("-ERR the server is shutting down\r\n")
	}
	return []byte("-TRYAGAIN " + err.Error() + "\r\n")
}
