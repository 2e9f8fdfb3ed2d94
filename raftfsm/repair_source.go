package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/snapshot"
)

// maxRepairSessions limits the repairs for which a replica is a source at one time.
const maxRepairSessions = 8

// repairSession is the source's end of a repair connection.
type repairSession struct {
	group *Group
	conn  io.Writer

	fork     *engine.Fork // nil after opPin
	pinned   *snapshot.Pinned
	lastWait time.Duration // uptime of the latest replyWait
}

// serveRepair answers a damaged replica's requests until it closes the connection.
func (g *Group) serveRepair(ctx *stallWatch, from io.Reader, to io.Writer) error {
	q, err := readRepairRequest(from)
	if err != nil {
		return err
	}
	defer g.repairSessions.Add(-1)
	if sessions := g.repairSessions.Add(1); g.opts.Repair == nil || q.shard != g.opts.Group || sessions > maxRepairSessions {
		return failedReply(errors.New("this replica cannot be a source now")).write(to)
	}
	s := &repairSession{group: g, conn: to}
	defer s.close()
	if q.op == opFork {
		g.backupPins.set(s, 0)
		defer g.backupPins.remove(s)
	} else { // a pinned checkpoint would keep this replica from installing a snapshot
		defer context.AfterFunc(g.exports.Load(), func() { ctx.cancel(errExportReplaced) })()
	}
	v := s.open(ctx, q)
	if err := v.write(to); err != nil || v.kind != replyHave {
		return err
	}
	for {
		if q, err = readRepairRequest(from); err == io.EOF {
			return nil
		}
		if err == nil && q.op != opWait {
			err = s.answer(ctx, q)
		}
		if err != nil {
			return err
		}
	}
}

// open pins the checkpoint that the session sends, and returns the reply to the first request.
func (s *repairSession) open(ctx context.Context, q repairRequest) offerReply {
	g := s.group
	if cause := g.damage.cause.Load(); cause != nil && (q.op != opFork || g.damage.diverged.Load()) {
		return offerReply{kind: replyDamaged, reason: (*cause).Error()}
	}
	if g.durableIndex() < q.index {
		g.tryCheckpoint(g.opts.Timeouts.Stall / 2) // the requester decides whether the previous checkpoint will do
	}
	e, err := g.opts.Repair.Engine, error(nil)
	if q.op == opFork {
		if s.fork, err = e.Fork(ctx); err != nil {
			return failedReply(err)
		}
		e = s.fork.Engine
	}
	if s.pinned, err = snapshot.Pin(e, g.opts.Repair.Cluster, g.opts.Group); err != nil {
		return failedReply(err)
	}
	h := s.pinned.Header()
	return offerReply{kind: replyHave, index: h.Index, term: h.Term}
}

// tryCheckpoint starts a checkpoint, and waits until it has ended or the timeout has passed.
func (g *Group) tryCheckpoint(timeout time.Duration) {
	ctx, ended := context.WithTimeout(g.context, timeout)
	g.tasks.Go(func() {
		defer ended()
		_ = g.Checkpoint()
	})
	<-ctx.Done()
}

func (s *repairSession) close() {
	var err error
	if s.pinned != nil {
		err = s.pinned.Close()
	}
	if s.fork != nil {
		err = errors.Join(err, s.fork.Close())
	}
	if err != nil {
		s.group.opts.Logger.Warn("cannot release the source of a repair", "shard", s.group.opts.Group, "error", err)
	}
}

// answer answers a request for records.
func (s *repairSession) answer(ctx context.Context, q repairRequest) error {
	if h := s.pinned.Header(); h.Index != q.index || h.Term != q.term {
		if err := s.advance(ctx, q.index, q.term); err != nil {
			v := failedReply(fmt.Errorf("it cannot reach index %d: %w", q.index, err))
			return errors.Join(err, v.write(s.conn))
		}
	}
	switch q.op {
	case opRead:
		return s.send(func(w io.Writer) (damage, err error) { return s.pinned.WritePart(w, q.argument) })
	case opHeader:
		return s.send(func(w io.Writer) (damage, err error) { return nil, s.pinned.WriteHeader(w) })
	case opDiffer:
		return s.send(func(w io.Writer) (damage, err error) { return s.pinned.WriteDifferences(w, q.argument) })
	case opMatch:
		v := offerReply{kind: replySend}
		if same, _ := s.pinned.Matches(q.argument); same { // opDiffer follows, and meets the same error
			v.kind = replyHave
		}
		return v.write(s.conn)
	}
	return fmt.Errorf("unknown operation %d", q.op)
}

// send sends the stream that write produces, between its two replies.
func (s *repairSession) send(write func(io.Writer) (damage, err error)) error {
	v := offerReply{kind: replySend}
	if err := v.write(s.conn); err != nil {
		return err
	}
	damage, err := write(&pacedWriter{to: s.conn, step: s.group.opts.NewSendStep(false)})
	if err != nil {
		return err
	}
	if v.kind = replyHave; damage != nil {
		v = offerReply{kind: replyDamaged, reason: damage.Error()}
		s.reportDamage(damage)
	}
	return v.write(s.conn)
}

// advance advances the fork to a committed entry, and pins a checkpoint there.
func (s *repairSession) advance(ctx context.Context, index, term uint64) error {
	g, from := s.group, s.pinned.Header().Index
	if s.fork == nil || index <= from {
		return fmt.Errorf("its checkpoint is at %d", from)
	}
	_ = g.awaitLogEntry(ctx, index, term) // the replay checks again
	h := s.pinned.Header()
	if err := g.replayAndCheckpoint(ctx, s.fork.Engine, h.Meta(), index, term, s.keepAlive); err != nil {
		return err
	}
	pinned, err := snapshot.Pin(s.fork.Engine, g.opts.Repair.Cluster, g.opts.Group)
	if err != nil {
		return err
	}
	pinned, s.pinned = s.pinned, pinned
	return pinned.Close()
}

// replayAndCheckpoint applies this replica's log to an engine that is at the checkpoint from, up to a committed entry, and
// takes a checkpoint there. If the log has that entry with the same term, all entries before it are the committed ones.
func (g *Group) replayAndCheckpoint(ctx context.Context, e *engine.Engine, from store.Meta, index, term uint64, pace func()) error {
	if found, err := g.TermAt(index); err != nil || found != term {
		return errors.Join(errors.New("its log lacks that entry"), err)
	}
	e.Keys().LongScripts().Verdicts.Judge = committedJudge{g}
	configuration, configurationIndex := from.Configuration, from.ConfigurationIndex
	maxFirst := from.Index + 1 // of the log after the replay
	for at := from.Index + 1; at <= index; at++ {
		var l raft.Log
		err := errors.Join(ctx.Err(), g.opts.Log.GetLog(at, &l))
		if err == nil && l.Type == raft.LogCommand {
			err = e.Apply(l.Index, l.Term, l.Data, nil)
		}
		if err != nil {
			return err
		}
		if l.Type == raft.LogConfiguration {
			configuration, configurationIndex = l.Data, l.Index
		} else if l.Type == raft.LogNoop && at == from.Index+1 {
			maxFirst = from.Index
		}
		pace()
	}
	if first, err := g.opts.Log.FirstIndex(); err != nil || first > maxFirst { // a no-op at its start may be a placeholder for a command
		return errors.Join(errors.New("its log has been truncated"), err)
	}
	c, err := e.BeginCheckpoint()
	if err != nil {
		return err
	}
	c.Pace = pace
	defer context.AfterFunc(ctx, c.Interrupt)()
	return c.Commit(index, term, configuration, configurationIndex)
}

// reportDamage starts the repair of this replica, whose fork has met damage in a file that the two share.
func (s *repairSession) reportDamage(damage error) {
	files := s.group.opts.Repair.Engine.Store()
	files.NoteDamage(damage)
	if err := files.KnownDamage(); err != nil {
		s.group.ReportDamage(err)
	}
}

// keepAliveDivisor divides Timeouts.Stall into the interval of replyWait and opWait.
const keepAliveDivisor = 4

// keepAlive sends replyWait if it is due. A failure shows at the next reply.
func (s *repairSession) keepAlive() {
	if now := s.group.opts.Uptime(); now-s.lastWait > s.group.opts.Timeouts.Stall/keepAliveDivisor {
		s.lastWait = now
		_ = offerReply{kind: replyWait}.write(s.conn)
	}
}
