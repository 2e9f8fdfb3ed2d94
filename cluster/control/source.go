package control

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
)

// Source gives a backup access to the whole cluster through one node, which forwards requests to the shard leaders. The
// admin API serves from it, and a node that takes automatic backups uses it directly.
type Source struct {
	Self     metadata.NodeID
	Meta     *Meta
	Client   *Client
	Replicas Replicas
	// Snapshots opens snapshots of locally led shards. It may be nil.
	Snapshots Snapshots
	// Markable returns this node's replica of a shard, or nil if it has none.
	Markable func(shard uint32) *Markable
	Clock    func() time.Time
}

// Metadata returns the metadata including all changes committed before the call.
func (s *Source) Metadata(ctx context.Context) (metadata.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	v, err := s.Meta.Latest(ctx)
	if err != nil {
		return metadata.Cluster{}, err
	}
	return *v.Metadata, nil
}

// OpenSnapshot opens a shard's snapshot on the shard's leader.
func (s *Source) OpenSnapshot(ctx context.Context, shard uint32) (Snapshot, error) {
	if s.Snapshots == nil {
		return nil, errors.New("this node does not serve snapshots")
	}
	return s.openOnLeader(ctx, shard, func() (Snapshot, error) { return s.Snapshots.openLeased(ctx, shard, nil) },
		func(address string) (Snapshot, error) { return s.Client.Snapshot(ctx, address, shard) })
}

// openOnLeader opens a stream on a shard's leader: with openLocal if that is this node, and otherwise with openRemote.
// It retries for up to ChangeTimeout while it finds no leader.
func (s *Source) openOnLeader(ctx context.Context, shard uint32, openLocal func() (Snapshot, error), openRemote func(address string) (Snapshot, error)) (Snapshot, error) {
	retrying, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	for {
		found, err := s.tryCandidates(shard, openLocal, openRemote)
		if err == nil || !errors.Is(err, raftfsm.ErrNotLeader) {
			return found, err
		}
		select {
		case <-time.After(LeaderRetryDelay):
		case <-retrying.Done():
			return nil, fmt.Errorf("shard %d: %w", shard, err)
		}
	}
}

// tryCandidates makes one pass of openOnLeader: it tries this node, and then each possible leader. The error wraps
// raftfsm.ErrNotLeader if none of them is reachable and leads; any other error ends the pass.
func (s *Source) tryCandidates(shard uint32, openLocal func() (Snapshot, error), openRemote func(address string) (Snapshot, error)) (Snapshot, error) {
	found, err := openLocal()
	if err == nil || !errors.Is(err, raftfsm.ErrNotLeader) {
		return found, err
	}
	v := s.Meta.View()
	if v == nil {
		return nil, ErrNoMetadata
	}
	known := v.Shard(shard)
	if known == nil {
		return nil, metadata.Refuse("there is no shard %d", shard)
	}
	candidates := append([]metadata.NodeID{known.Leader}, known.Replicas...)
	if r := s.Replicas()[shard]; r != nil {
		candidates = append([]metadata.NodeID{metadata.NodeID(r.Stats().LeaderID)}, candidates...)
	}
	last := error(raftfsm.ErrNotLeader)
	for i, id := range candidates {
		address := v.Address(id)
		if address == "" || id == s.Self || slices.Contains(candidates[:i], id) {
			continue
		}
		there, err := openRemote(address)
		if _, unsent := errors.AsType[DialError](err); !unsent && !errors.Is(err, raftfsm.ErrNotLeader) {
			return there, err
		}
		last = fmt.Errorf("%w: %w", raftfsm.ErrNotLeader, err)
	}
	return nil, last
}

// Snapshot streams a snapshot that contains all writes acknowledged before the call. The caller closes the stream.
func (s *Source) Snapshot(ctx context.Context, shard uint32) (io.ReadCloser, error) {
	return openAsReader(ctx, func(ctx context.Context) (Snapshot, error) { return s.OpenSnapshot(ctx, shard) })
}

// openAsReader adapts the Snapshot that open returns to an io.ReadCloser. Reads fail once ctx ends, the shard closes,
// or no data has moved for snapshotStallTimeout. One goroutine opens, writes and closes the snapshot, because that
// goroutine holds the shard open.
func openAsReader(ctx context.Context, open func(context.Context) (Snapshot, error)) (io.ReadCloser, error) {
	r, w := io.Pipe()
	opened := make(chan error, 1)
	ctx, cancel := context.WithCancelCause(ctx)
	stream := &snapshotReader{PipeReader: r, cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(stream.ended)
		from, err := open(ctx)
		if opened <- err; err != nil {
			return
		}
		stopped := context.AfterFunc(ctx, func() { _ = w.CloseWithError(context.Cause(ctx)) }) // interrupts a blocked write
		defer stopped()
		stopLooking := from.WhenOver(func() { cancel(raftfsm.ErrClosed) })
		stall := time.AfterFunc(snapshotStallTimeout, func() { cancel(errStalled) })
		err = from.Write(ctx, progressWriter{w, func() { stall.Reset(snapshotStallTimeout) }})
		stall.Stop()
		stopLooking()
		_ = w.CloseWithError(errors.Join(err, from.Close())) // nil signals the end of the stream
	}()
	if err := <-opened; err != nil {
		cancel(nil)
		return nil, err
	}
	return stream, nil
}

var errStalled = fmt.Errorf("the snapshot has made no progress for %s", snapshotStallTimeout)

// snapshotReader is the read end of openAsReader's pipe.
type snapshotReader struct {
	*io.PipeReader
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

// Close cancels the writing goroutine and waits for it.
func (p *snapshotReader) Close() error {
	err := p.PipeReader.Close()
	p.cancel(context.Canceled)
	<-p.ended
	return err
}
