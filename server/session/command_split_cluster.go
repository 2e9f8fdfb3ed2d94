package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// In cluster mode a split command covers only this node, so a worker carries its parts to the local replicas, one at a time.
// The loop does that itself for a page of a scan that needs no wait.
//
// A flush covers the slots that the node serves when the command begins, and fails if one of them leaves before its turn.
// It also fails on a node that has just ceased to be a master, because the client's list of masters is then outdated.

// localSplit carries the parts of a command to the shards of a master.
type localSplit struct {
	gather.Split
	master
	caller
	flushes bool
	resumed bool          // it continues a scan
	wrote   []logPosition // for WAIT
	onLoop  *session      // the client, if the parts run on its loop
}

// maxLocalAttempts limits how often a command starts over because slots have moved. A migration takes only a few steps.
const maxLocalAttempts = 8

// maxScanSteps limits the reads of one SCAN that finds no key.
const maxScanSteps = 64

// splitLocally runs a request on the loop, or starts its worker.
func (s *session) splitLocally(r *request) step {
	s.loop.endRead()
	if s.mustReloadMasters(r.entry.callIn(r.db, r.args)) {
		return s.reject(r, mastersChanged)
	}
	if r.entry.route.Scope == route.Cursor {
		onLoop, w := &localSplit{master: master{host: s.host}, caller: r.caller, onLoop: s}, s.writer()
		if onLoop.run(r.entry, r.args, s.readOnly, w) {
			return s.respond(r, w, s.loop.lap())
		}
	}
	x, e, readOnly := &localSplit{master: master{host: s.host}, caller: r.caller}, r.entry, s.readOnly
	s.replyFromPool(s.host.Workers.General, nil, r.args, func(args [][]byte, w *resp.Writer) { x.run(e, args, readOnly, w) }, &x.wrote)
	return inFlight
}

// run runs a command, and reports whether it has written the reply. Only on a loop may it fail to.
func (x *localSplit) run(e *Entry, args [][]byte, readOnly bool, w *resp.Writer) bool {
	args = slices.Clone(args)
	args[0] = x.host.Table.logName(e)
	if why := x.begin(e.callIn(x.db, args), readOnly); why != "" {
		w.Error(why)
		return true
	}
	return x.answer(w)
}

// begin determines the slots that a command must cover. It returns an error text if the node or any shard refuses it now, or "".
func (x *localSplit) begin(c route.Call, readOnly bool) (why string) {
	x.Split = gather.Split{Calls: []route.Call{c}, Writes: !c.Descriptor.IsRead(), Shards: x.shards}
	x.Scan = x.scan()
	x.flushes, why = x.Writes && c.Scope != route.Shards, x.selectShards(!x.Writes, readOnly)
	if c.Scope == route.Cursor && why == "" {
		x.beginScan(c)
	}
	if why == "" && (x.flushes || x.scope != nil && !x.resumed) && x.awaitsLeader() {
		return NoLeader.Error()
	}
	for _, sh := range x.replicas {
		if sh.covered && x.Writes && why == "" && sh.Use() {
			why = WriteRefusal(sh.Shard, c.DB, c.Descriptor, x.importer)
			sh.Unuse()
		}
		if sh.covered && x.flushes {
			x.Uncovered = x.Uncovered.Union(gather.Listed(sh.table))
		}
	}
	return why
}

// beginScan finds the iteration that a command continues, and replaces an alias by its position.
func (x *localSplit) beginScan(c route.Call) {
	cursor, at, valid := gather.CursorOf(c) // the shard reports an invalid one
	scope, position := x.scanScope(cursor)
	if valid && position != cursor {
		c.Args[at] = strconv.AppendUint(nil, position, 10)
	}
	x.scope, x.resumed = scope, cursor != 0
	x.Scan.Issue = func(next uint64) uint64 { return x.host.scanScopes.Issue(next, scope) }
}

// answer runs the command until no slots move under it, and writes the reply unless it needs a worker.
func (x *localSplit) answer(w *resp.Writer) bool {
	defer x.Release()
	err := x.Run(x.runRound)
	applied := x.MayHaveApplied()
	for i := 1; i < maxLocalAttempts && x.Outdated && err == nil; i++ {
		x.refresh()
		err = x.Run(x.runRound)
		applied = applied || x.MayHaveApplied()
	}
	switch {
	case err == errNeedsWorker:
		return false
	case applied && (x.Outdated || err != nil || x.Uncovered != nil):
		w.Error(gather.Indeterminate)
	case x.Outdated && x.scope != nil:
		w.Error(TryAgain.Error())
	case len(x.Parts) > 0, !x.Writes:
		x.Merge(w)
	case !x.flushes || !x.empty:
		w.Error(NoLeader.Error())
	case x.host.ledRecently():
		w.Error(command.ReadOnlyReplica)
	default:
		w.Simple(reply.OK)
	}
	return true
}

var (
	errFlushFailed = errors.New("a shard has not been flushed")
	errNeedsWorker = errors.New("a part cannot run on the loop")
)

// runRound runs parts, and then checks that the node has neither gained nor lost slots. A flush ends at its first failure. A change
// of functions reaches each shard once in any case, so that shards with different libraries converge.
func (x *localSplit) runRound(round []*gather.Part) error {
	for _, p := range round {
		sh, after := x.replica(p.Shard), localReplica{}
		switch {
		case p.Shard == lostShard:
			p.Reply = encoded(encodeError(scanInterrupted))
		case x.onLoop != nil:
			if !x.tryPart(sh, p) {
				return errNeedsWorker
			}
			after = x.observe(sh.Shard)
		case p.Shard != fillingShard && sh.Use():
			if p.Reply = x.runPart(sh, p.Commands[0]); !x.Writes && x.scope == nil {
				p.Duplicates = x.duplicates(sh)
			}
			after = x.observe(sh.Shard)
			sh.Unuse()
		default:
			p.Reply = encoded(noLeaderReply)
		}
		switch failed := gather.HasPrefix(p.Reply, "-"); {
		case x.flushes && failed:
			return errFlushFailed
		case x.flushes:
			p.Slots = gather.SlotsWhere(func(slot int) bool { return sh.lists(slot) && after.lists(slot) })
		case x.Calls[0].Scope != route.Shards && (after.table != sh.table || failed && after != sh):
			x.Outdated = true
		}
	}
	if before := x.replicas; x.scope == nil && x.Calls[0].Scope != route.Shards {
		x.refresh()
		x.Outdated = x.Outdated || slices.ContainsFunc(x.replicas, func(r localReplica) bool { return r.covered && !slices.Contains(before, r) })
	}
	return nil
}

// tryPart runs a read on the loop, and reports whether that was possible. It is not if the leader needs a proof.
func (x *localSplit) tryPart(sh localReplica, p *gather.Part) bool {
	if !sh.covered || x.followed != nil {
		return false
	}
	s, args := x.onLoop, p.Commands[0]
	ls := s.loop.shardState(sh.Shard)
	if v := sh.Group.AdmitRead(&s.arrivedAt, &ls.evidence, nil); v == reads.Wait || v == reads.Refused {
		return false
	}
	w := x.host.newWriter(x.resp3)
	defer w.Reset()
	w.Buf = make([]byte, 0, usualPageBytes)
	if !ls.tryRead(new(x.engineCall(x.Calls[0].Descriptor, args)), w) {
		return false
	}
	x.host.endReply(w)
	p.Reply = w.Output().Clone()
	return true
}

// usualPageBytes has room for the ten keys of a scan without COUNT.
const usualPageBytes = 512

// runPart runs a command on a replica that the caller keeps open. The caller releases the reply. A scan needs no leadership for the
// slots of its scope. Its first call makes the replica current, which then has every key that has existed since the iteration began.
func (x *localSplit) runPart(sh localReplica, args [][]byte) resp.Reply {
	if x.Writes {
		return encoded(x.host.writeOnWorker(sh.Shard, &x.caller, x.Calls[0].Descriptor, args, &x.wrote))
	}
	resets := sh.Engine.Keys().Anew()
	past := x.followed != nil || !sh.covered || !sh.WaitProven()
	if past && !x.mayReadPast(sh) {
		return encoded(noLeaderReply)
	}
	w, desc := x.host.newWriter(x.resp3), command.Lookup(args[0]).Resolve(args)
	defer w.Reset()
	switch _, err := sh.ReadSince(resets, x.engineCall(desc, args), engine.ReadOptions{Past: past}, w); {
	case err == node.ErrShardGone:
		x.Outdated = true
		return encoded(noLeaderReply)
	case err != nil:
		return encoded(encodeError(x.host.readFailure(desc.Name, fmt.Errorf("shard %d: %w", sh.ID, err))))
	}
	x.host.endReply(w)
	return w.Output().Clone()
}

// mayReadPast reports whether a replica that does not lead may answer. It may wait for the replica to catch up.
func (x *localSplit) mayReadPast(sh localReplica) bool {
	switch {
	case x.resumed && (sh.covered || hasItsData(sh.Shard)):
		return true
	case x.followed != nil && sh.covered:
		return x.host.awaitCurrent(sh.Shard)
	case sh.covered: // the leadership is lost, so the command starts over
		return false
	}
	ctx, cancel := context.WithTimeout(sh.Ctx, x.host.retryTimeout)
	defer cancel()
	return sh.CatchUp(ctx)
}

// hasItsData reports whether a replica is neither being filled nor being repaired. A voter needs no leader for that.
func hasItsData(sh *node.Shard) bool {
	s := sh.Group.Stats()
	return sh.Unready() == "" || sh.Group.Votes() && !s.Behind && !s.Damage.Damaged
}
