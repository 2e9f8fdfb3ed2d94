package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// repairDialTimeout limits the wait for a connection to a source.
const repairDialTimeout = 3 * time.Second

// maxSourceIdle is how long a source is kept while the repair receives nothing from any source.
const maxSourceIdle = 30 * time.Minute

var errSourceDamaged = errors.New("it is damaged too")

// repairSource is a connection to a replica that has pinned a checkpoint.
type repairSource struct {
	id          raft.ServerID
	conn        watchedConn   // its timeout runs while a reply is due
	writing     chan struct{} // a semaphore that is held during a write
	index, term uint64        // of the checkpoint

	transferred *atomic.Int64
	onRead      func()
}

// Read implements io.Reader.
func (s *repairSource) Read(b []byte) (int, error) {
	n, err := s.conn.Read(b)
	s.transferred.Add(int64(n))
	s.onRead()
	return n, err
}

// Write implements io.Writer. Each call must have one whole request.
func (s *repairSource) Write(b []byte) (int, error) {
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	n, err := s.conn.ReadWriteCloser.Write(b) // opWait is no progress
	s.transferred.Add(int64(n))
	return n, err
}

func (s *repairSource) close() { s.conn.watch.end() }

// RepairBytes returns the bytes that this replica has exchanged with others to repair its store.
func (g *Group) RepairBytes() int64 { return g.repairBytes.Load() }

// dialSource connects to the snapshot service of a replica, which may be this one. The connection is closed when ctx ends, or
// after the given time without progress.
func (g *Group) dialSource(ctx context.Context, replica raft.Server, timeout time.Duration) (watchedConn, error) {
	if replica.ID == g.opts.ID {
		near, far := net.Pipe()
		g.tasks.Go(func() { g.ServeSnapshot(far) })
		return newStallWatch(ctx, timeout).attach(near), nil
	}
	dialCtx, cancel := context.WithTimeout(ctx, repairDialTimeout)
	defer cancel()
	conn, err := g.opts.DialSnapshot(dialCtx, replica.ID, replica.Address)
	if err != nil {
		return watchedConn{}, err
	}
	return newStallWatch(ctx, timeout).attach(conn), nil
}

// connect makes a replica pin a checkpoint, if possible one that reaches index, and adds the replica to the sources.
func (r *repairAttempt) connect(ctx context.Context, replica raft.Server, op byte, index uint64) error {
	g := r.group
	conn, err := g.dialSource(ctx, replica, g.opts.Timeouts.Stall)
	if err != nil {
		return fmt.Errorf("replica %s: %w", replica.ID, err)
	}
	s := &repairSource{
		id: replica.ID, conn: conn, writing: make(chan struct{}, 1),
		transferred: &g.repairBytes, onRead: func() { r.lastRead.Store(int64(g.opts.Uptime())) },
	}
	if replica.ID == g.opts.ID {
		s.transferred = new(atomic.Int64)
	}
	defer s.conn.watch.pause()
	v, err := r.request(s, repairRequest{op: op, index: index})
	if err != nil {
		s.close()
		return fmt.Errorf("replica %s: %w", replica.ID, err)
	}
	s.index, s.term = v.index, v.term
	g.tasks.Go(func() { r.keepOpen(conn.watch, s) })
	r.sources = append(r.sources, s)
	return nil
}

func (r *repairAttempt) closeSources() {
	for _, s := range r.sources {
		s.close()
	}
	r.sources = nil
}

// request sends a request and returns its first reply.
func (r *repairAttempt) request(s *repairSource, q repairRequest) (offerReply, error) {
	s.conn.watch.noteProgress()
	q.shard = r.group.opts.Group
	if err := q.write(s); err != nil {
		return offerReply{}, err
	}
	return r.readReply(s)
}

// readReply returns the next reply other than replyWait, or the error that the reply reports.
func (r *repairAttempt) readReply(s *repairSource) (offerReply, error) {
	for {
		v, err := readOfferReply(s)
		switch {
		case err == io.EOF:
			return v, errors.New("it has closed the connection")
		case err == nil && v.kind == replyDamaged:
			return v, fmt.Errorf("%w: %s", errSourceDamaged, v.reason)
		case err == nil && v.kind == replyFailed:
			return v, errors.New(v.reason)
		case err != nil || v.kind != replyWait:
			return v, err
		}
	}
}

// stream sends a request whose reply is a stream, and calls read for that. It returns nil if the stream is complete.
func (r *repairAttempt) stream(s *repairSource, q repairRequest, read func(io.Reader) error) error {
	if _, err := r.request(s, q); err != nil {
		return err
	}
	if err := read(s); err != nil {
		return err
	}
	_, err := r.readReply(s)
	return err
}

// keepOpen sends opWait at intervals, until ctx ends or the repair has been idle for maxSourceIdle.
func (r *repairAttempt) keepOpen(ctx context.Context, s *repairSource) {
	o := &r.group.opts
	ticker := time.NewTicker(o.Timeouts.Stall / keepAliveDivisor)
	defer ticker.Stop()
	for o.Uptime()-time.Duration(r.lastRead.Load()) < maxSourceIdle {
		select {
		case <-ticker.C:
			_ = repairRequest{op: opWait}.write(s) // a failure shows at the next request
		case <-ctx.Done():
			return
		}
	}
}
