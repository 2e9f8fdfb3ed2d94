package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/raftfsm"
)

// Every node receives and decodes every version of the metadata, and the loss of a zone changes the leaders of a third
// of all shards at once. A single goroutine therefore batches all pending changes into one version, and delays the next
// version in proportion to the number of nodes.

const (
	// versionDelayPerNode yields 0.1 s between versions with 200 nodes, so the leader sends at most about 2000 updates
	// per second.
	versionDelayPerNode = 500 * time.Microsecond
	// maxNodesWithoutDelay is the largest cluster in which versions are not delayed.
	maxNodesWithoutDelay = 10
	// maxBatchUpdates limits the changes in one version.
	maxBatchUpdates = 256
)

// update is a pending change of the metadata.
type update struct {
	change func(metadata.Cluster) (metadata.Cluster, error)
	done   chan struct{} // closed once the fields below are set

	result *metadata.Cluster
	err    error
}

// Found stores the first version of the metadata. Only the founder calls it, while it is the meta group's only member.
func (m *Meta) Found(ctx context.Context, d metadata.Cluster) error {
	d.Version = 1
	if err := d.Validate(); err != nil {
		return err
	}
	text, err := d.Encode()
	if err != nil {
		return err
	}
	done, err := m.propose(ctx, command.MetaArgs(0, text))
	if err == nil && !done {
		err = metadata.Refuse("the cluster has already been bootstrapped")
	}
	return err
}

// Update changes the metadata. This node must lead the meta group. change must be a pure function; it runs on another
// goroutine, possibly several times. Update returns the result of change, with the number of the first version that
// contains it.
func (m *Meta) Update(ctx context.Context, change func(metadata.Cluster) (metadata.Cluster, error)) (*metadata.Cluster, error) {
	return m.enqueue(ctx, m.queue, change)
}

// enqueue submits a change to storeUpdates and waits for the result.
func (m *Meta) enqueue(ctx context.Context, queue chan<- *update, change func(metadata.Cluster) (metadata.Cluster, error)) (*metadata.Cluster, error) {
	u := &update{change: change, done: make(chan struct{})}
	select {
	case queue <- u:
	case <-m.stop:
		return nil, raftfsm.ErrClosed
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	select {
	case <-u.done:
		return u.result, u.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, context.Cause(ctx))
	}
}

// storeUpdates stores pending changes in batches until Close.
func (m *Meta) storeUpdates() {
	queue, delayOver := m.queue, (<-chan time.Time)(nil) // queue is nil during the delay between versions
	for {
		var batch []*update
		select {
		case u := <-queue:
			batch = m.collectBatch(u)
		case u := <-m.urgent:
			batch = m.collectBatch(u)
		case <-delayOver:
			queue = m.queue
			continue
		case <-m.stop:
			return
		}
		stored := m.storeBatch(batch)
		for _, u := range batch {
			close(u.done)
		}
		if stored != nil && len(stored.Nodes) > maxNodesWithoutDelay {
			queue, delayOver = nil, time.After(time.Duration(len(stored.Nodes))*versionDelayPerNode)
		}
	}
}

// collectBatch returns first together with the other pending updates.
func (m *Meta) collectBatch(first *update) []*update {
	batch := []*update{first}
	for len(batch) < maxBatchUpdates {
		select {
		case u := <-m.queue:
			batch = append(batch, u)
		case u := <-m.urgent:
			batch = append(batch, u)
		default:
			return batch
		}
	}
	return batch
}

// storeBatch stores the updates as one version, and sets their results. It returns the new version, or nil if none was
// stored.
func (m *Meta) storeBatch(batch []*update) *metadata.Cluster {
	for {
		now, err := m.current()
		if err != nil {
			failAll(batch, err)
			return nil
		}
		next, first := applyAll(now.Cluster, batch)
		if first == len(batch) {
			return nil
		}
		done, err := m.compareAndSet(now, next)
		if err == nil && done {
			err = m.refresh()
		}
		if err != nil {
			// The results of later updates may depend on a change that was not stored.
			failAll(batch[first:], err)
			return nil
		}
		if done {
			return next
		}
	}
}

// failAll sets err as the result of each update. It does not wake their callers.
func failAll(batch []*update, err error) {
	for _, u := range batch {
		u.result, u.err = nil, err
	}
}

// applyAll applies the updates in order and sets their results. It returns the final metadata and the index of the
// first update that changed something, or len(batch) if none did.
func applyAll(base *metadata.Cluster, batch []*update) (d *metadata.Cluster, first int) {
	if invariants.Enabled {
		defer checkUnchanged(base)()
	}
	d, first = base, len(batch)
	for i, u := range batch {
		next, changed, err := metadata.ApplyChange(*d, u.change)
		if changed {
			next.Version = base.Version + 1
			d, first = &next, min(first, i)
		}
		u.result, u.err = d, err
	}
	return d, first
}

// checkUnchanged returns a function which asserts that d has not been modified in place. It omits the users, which may be large.
func checkUnchanged(d *metadata.Cluster) func() {
	encode := func() string {
		rest := *d
		rest.Users = nil
		text, _ := json.Marshal(rest) // d has been decoded from JSON
		return string(text)
	}
	before := encode()
	return func() {
		invariants.Check(encode() == before, "control: a change has modified the metadata that views share")
	}
}

// current returns the newest metadata, or raftfsm.ErrNotLeader unless this node leads the meta group.
func (m *Meta) current() (metadata.Decoded, error) {
	if !m.Leads() {
		return metadata.Decoded{}, raftfsm.ErrNotLeader
	}
	if err := m.refresh(); err != nil {
		return metadata.Decoded{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.decoded.Cluster == nil {
		return metadata.Decoded{}, ErrNoMetadata
	}
	return m.mu.decoded, nil
}

// compareAndSet proposes next as the successor of now, and waits. done is false if another leader has stored a version
// first.
func (m *Meta) compareAndSet(now metadata.Decoded, next *metadata.Cluster) (done bool, err error) {
	invariants.Check(next.Version == now.Version+1, "control: a change is not based on the version that it replaces")
	invariants.Check(next.Epoch >= now.Epoch, "control: the epoch would fall")
	args, err := commandFor(&now, next)
	if err != nil {
		return false, err
	}
	return m.propose(context.Background(), args)
}

// commandFor returns the log command that replaces the receiver by next.
func commandFor(before *metadata.Decoded, next *metadata.Cluster) ([][]byte, error) {
	edits, err := before.EditsTo(next)
	return command.MetaEditArgs(before.Version, edits), err
}

// propose proposes a command to the meta group, and waits until it is applied, ctx ends or Meta is closed. done reports
// whether the command stored a new version.
func (m *Meta) propose(ctx context.Context, args [][]byte) (done bool, err error) {
	stored := &storeReply{Writer: reply.Discard}
	batch := &engine.Batch{Replies: stored}
	batch.AddWrite(command.Lookup(args[0]), 0, args)
	answered := make(chan error, 1)
	m.opts.Group.Propose(&raftfsm.Proposal{
		Batch: batch,
		Loop:  m.opts.Loop,
		Done:  func(_ *raftfsm.Proposal, err error) { answered <- err },
	})
	select {
	case err := <-answered:
		if err != nil {
			return false, err
		}
		if stored.ok {
			m.announceCommit()
		}
		return stored.ok, stored.err
	case <-m.stop:
		return false, fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, errStopping)
	case <-ctx.Done():
		return false, fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, context.Cause(ctx))
	}
}

var errStopping = errors.New("the node is stopping")

// barrier returns the metadata including all committed changes, on the meta group's leader. It confirms leadership by
// committing a compare-and-set on a version that never exists.
func (m *Meta) barrier(ctx context.Context) (*metadata.Cluster, error) {
	const never = 1 << 63
	if !m.Leads() {
		return nil, raftfsm.ErrNotLeader
	}
	if _, err := m.propose(ctx, command.MetaArgs(never, nil)); err != nil {
		return nil, err
	}
	now, err := m.current()
	return now.Cluster, err
}

// announceCommit proposes an empty entry, which tells the followers immediately that the previous one is committed.
// Otherwise they, and clients that wait for a new slot map, would wait for the next heartbeat.
func (m *Meta) announceCommit() {
	m.opts.Group.Propose(&raftfsm.Proposal{Batch: &engine.Batch{}, Loop: m.opts.Loop, Done: func(*raftfsm.Proposal, error) {}})
}

// storeReply captures the reply of LARDER.META or LARDER.META-EDIT.
type storeReply struct {
	reply.Writer
	ok  bool
	err error
}

func (s *storeReply) Begin(int) reply.Writer { return s }
func (s *storeReply) End(int)                {}
func (s *storeReply) Simple(string)          { s.ok = true }
func (s *storeReply) Error(text string) {
	s.err = fmt.Errorf("the cluster metadata cannot be stored: %s", text)
}
