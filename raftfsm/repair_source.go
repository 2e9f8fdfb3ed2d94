package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/snapshot"
)

// maxRepairSessions limits the repairs for which a replica is a source at one time.
const maxRepairSessions = 8

// repairSession is the source's end of a repair connection.
type repairSession struct {
	group *Group
	conn  io.Writer
	watch *stallWatch

	fork     *engine.Fork // nil after opPin
	pinned   *snapshot.Pinned
	lastWait time.Duration // uptime of the latest replyWait
}

// serveRepair answers a damaged replica's requests until it closes the connection. cancel must close the connection.
func (g *Group) serveRepair(ctx context.Context, cancel context.CancelCauseFunc, from io.Reader, to io.Writer, watch *stallWatch) error {
	q, err := readRepairRequest(from)
	if err != nil {
		return err
	}
	defer g.repairSessions.Add(-1)
	if sessions := g.repairSessions.Add(1); g.opts.Repair == nil || q.shard != g.opts.Group || sessions > maxRepairSessions {
		v := failedReply(errors.New("this replica cannot be a source now"))
		return v.write(to)
	}
	s := &repairSession{group: g, conn: to, watch: watch}
	defer s.close()
	if q.op == opFork {
		logPin := new(Export)
		g.backupPins.pinExport(logPin, 0)
		defer g.backupPins.unpinExport(logPin)
	} else { // a pinned checkpoint would keep this replica from installing a snapshot
		defer context.AfterFunc(g.exports.currentContext(), func() { cancel(errExportReplaced) })()
	}
	v := s.open(ctx, q)
	if err := v.write(to); err != nil || v.kind != replyHave {
		return err
	}
	for {
		watch.noteProgress()
		if q, err = readRepairRequest(from); err == io.EOF {
			return nil
		}
		if err == nil && q.op == opRead {
			err = s.sendPart(ctx, q)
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
	if durable, _, _, _, _ := g.opts.Engine.Durable(); durable < q.index {
		_ = g.Checkpoint() // the requester decides whether the previous checkpoint will do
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

// sendPart answers opRead.
func (s *repairSession) sendPart(ctx context.Context, q repairRequest) error {
	if h := s.pinned.Header(); h.Index != q.index || h.Term != q.term {
		if err := s.advance(ctx, q.index, q.term); err != nil {
			v := failedReply(fmt.Errorf("it cannot reach index %d: %w", q.index, err))
			return errors.Join(err, v.write(s.conn))
		}
	}
	v := offerReply{kind: replySend}
	if err := v.write(s.conn); err != nil {
		return err
	}
	w := &snapshotWriter{to: s.conn, watch: s.watch, pacer: &sendPacer{pacer: s.group.newPacer(), checkUrgent: func() bool { return false }}, isLeader: func() bool { return true }}
	w.pacer.begin()
	damage, err := s.pinned.WritePart(w, q.after)
	if err != nil {
		return err
	}
	if v.kind = replyHave; damage != nil {
		v = offerReply{kind: replyDamaged, reason: damage.Error()}
	}
	return v.write(s.conn)
}

// advance applies this replica's log to the fork, up to a committed entry, and pins a checkpoint there. If the log has
// that entry with the same term, all entries before it are the committed ones.
func (s *repairSession) advance(ctx context.Context, index, term uint64) error {
	g, from := s.group, s.pinned.Header().Index
	if s.fork == nil || index <= from {
		return fmt.Errorf("its checkpoint is at %d", from)
	}
	if found, err := g.TermAt(index); err != nil || found != term {
		return errors.Join(errors.New("its log lacks that entry"), err)
	}
	configuration, configurationIndex := s.pinned.Header().Configuration, s.pinned.Header().ConfigurationIndex
	for at := from + 1; at <= index; at++ {
		var l raft.Log
		err := errors.Join(ctx.Err(), g.opts.Log.GetLog(at, &l))
		if err == nil && l.Type == raft.LogCommand {
			err = s.fork.Apply(l.Index, l.Term, l.Data, nil)
		}
		if err != nil {
			return err
		}
		if l.Type == raft.LogConfiguration {
			configuration, configurationIndex = l.Data, l.Index
		}
		s.keepAlive()
	}
	if first, err := g.opts.Log.FirstIndex(); err != nil || first > from+1 { // a placeholder may have replaced an entry
		return errors.Join(errors.New("its log has been truncated"), err)
	}
	c, err := s.fork.BeginCheckpoint()
	if err != nil {
		return err
	}
	c.Pace = s.keepAlive
	defer context.AfterFunc(ctx, c.Interrupt)()
	if err := c.Commit(index, term, configuration, configurationIndex); err != nil {
		return err
	}
	pinned, err := snapshot.Pin(s.fork.Engine, g.opts.Repair.Cluster, g.opts.Group)
	if err != nil {
		return err
	}
	pinned, s.pinned = s.pinned, pinned
	return pinned.Close()
}

// keepAliveDivisor divides Timeouts.Stall into the interval of replyWait and opWait.
const keepAliveDivisor = 4

// keepAlive sends replyWait if it is due. A failure shows at the next reply.
func (s *repairSession) keepAlive() {
	if now := s.group.opts.Uptime(); now-s.lastWait > s.group.opts.Timeouts.Stall/keepAliveDivisor {
		s.lastWait = now
		if v := (offerReply{kind: replyWait}); v.write(s.conn) == nil {
			s.watch.noteProgress()
		}
	}
}
