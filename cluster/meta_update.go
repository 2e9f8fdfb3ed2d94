package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
)

// Every node receives and decodes every version of the document, and a lost zone changes the leaders of a third of all shards at once. So one
// goroutine stores all changes that wait as one version, and rests between versions for longer the more nodes there are.

const (
	// restPerNode makes the rest between two versions 0.1 s with 200 nodes: the meta group's leader sends about 2000 of them a second at most.
	restPerNode = 500 * time.Microsecond
	// restlessNodes is up to how many nodes there is no rest.
	restlessNodes = 10
	// maxUpdates is how many changes become one version at most.
	maxUpdates = 256
)

// update is a change of the document that waits to be stored.
type update struct {
	change func(Document) (Document, error)
	done   chan struct{} // closed once the fields below are set

	result *Document
	err    error
}

// Found stores the first document. It is for the founder, whose group nobody else is in.
func (m *Meta) Found(ctx context.Context, d Document) error {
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
		err = refuse("the cluster has been founded already")
	}
	return err
}

// Update changes the document; this node has to lead the meta group. change is a pure function. Another goroutine calls it, maybe several
// times. Update returns the document as change has left it, with the first version that contains the change.
func (m *Meta) Update(ctx context.Context, change func(Document) (Document, error)) (*Document, error) {
	return m.enqueue(ctx, m.queue, change)
}

func (m *Meta) enqueue(ctx context.Context, queue chan<- *update, change func(Document) (Document, error)) (*Document, error) {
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

// storeUpdates is the goroutine that stores changes.
func (m *Meta) storeUpdates() {
	queue, rested := m.queue, (<-chan time.Time)(nil) // during a rest, queue is nil
	for {
		var batch []*update
		select {
		case u := <-queue:
			batch = m.gather(u)
		case u := <-m.urgent:
			batch = m.gather(u)
		case <-rested:
			queue = m.queue
			continue
		case <-m.stop:
			return
		}
		stored := m.storeBatch(batch)
		for _, u := range batch {
			close(u.done)
		}
		if stored != nil && len(stored.Nodes) > restlessNodes {
			queue, rested = nil, time.After(time.Duration(len(stored.Nodes))*restPerNode)
		}
	}
}

// gather returns an update with those that wait after it.
func (m *Meta) gather(first *update) []*update {
	batch := []*update{first}
	for len(batch) < maxUpdates {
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

// storeBatch stores updates as one version, and sets their results. It returns that version; nil: there is none.
func (m *Meta) storeBatch(batch []*update) *Document {
	for {
		now, err := m.current()
		if err != nil {
			failAll(batch, err)
			return nil
		}
		next, first := applyAll(now.Document, batch)
		if first == len(batch) {
			return nil
		}
		done, err := m.store(now, next)
		if err == nil && done {
			err = m.refresh()
		}
		if err != nil {
			// A later update may have been refused, or found nothing to do, because of a change that is not stored.
			failAll(batch[first:], err)
			return nil
		}
		if done {
			return next
		}
	}
}

func failAll(batch []*update, err error) {
	for _, u := range batch {
		u.result, u.err = nil, err
	}
}

// applyAll applies updates one after the other. It returns the document after the last one, and the place of the first one that has changed
// something; len(batch) if none has.
func applyAll(base *Document, batch []*update) (d *Document, first int) {
	d, first = base, len(batch)
	for i, u := range batch {
		next, changed, err := step(*d, u.change)
		if changed {
			next.Version = base.Version + 1
			d, first = &next, min(first, i)
		}
		u.result, u.err = d, err
	}
	return d, first
}

// current is the newest document, if this node leads the meta group.
func (m *Meta) current() (decoded, error) {
	if !m.Leads() {
		return decoded{}, raftfsm.ErrNotLeader
	}
	if err := m.refresh(); err != nil {
		return decoded{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.decoded.Document == nil {
		return decoded{}, ErrNoDocument
	}
	return m.mu.decoded, nil
}

// store proposes a document in the place of the present one, and waits. done: it is stored; if not, another leader was faster.
func (m *Meta) store(now decoded, next *Document) (done bool, err error) {
	text, err := next.Encode()
	if err != nil {
		return false, err
	}
	args := command.MetaArgs(now.Version, text)
	if knowsEdits(now.Document) && knowsEdits(next) {
		args = command.MetaEditArgs(now.Version, edits(now.text, text))
	}
	return m.propose(context.Background(), args)
}

// knowsEdits returns whether all nodes can apply LARDER.META-EDIT, even those that are gone.
func knowsEdits(d *Document) bool {
	return find(d.Nodes, func(n *Node) bool { return n.FeatureLevel < command.MetaEditLevel }) == nil
}

// propose has the meta group apply a command, and waits until it has, ctx ends or Meta is closed. done: the command has stored a document.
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
			m.spread()
		}
		return stored.ok, stored.err
	case <-m.stop:
		return false, fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, errStopping)
	case <-ctx.Done():
		return false, fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, context.Cause(ctx))
	}
}

var errStopping = errors.New("the node stops")

// barrier returns the document with everything that had been decided, as the leader of the meta group. Its entry changes
// nothing, since no document ever has that version.
func (m *Meta) barrier(ctx context.Context) (*Document, error) {
	const never = 1 << 63
	if !m.Leads() {
		return nil, raftfsm.ErrNotLeader
	}
	if _, err := m.propose(ctx, command.MetaArgs(never, nil)); err != nil {
		return nil, err
	}
	now, err := m.current()
	return now.Document, err
}

// spread has the other nodes learn of what was committed: an entry that holds nothing goes after it at once and says so. Otherwise
// they would learn of it with the next heartbeat, and clients that wait for a new map would wait as long.
func (m *Meta) spread() {
	m.opts.Group.Propose(&raftfsm.Proposal{Batch: &engine.Batch{}, Loop: m.opts.Loop, Done: func(*raftfsm.Proposal, error) {}})
}

// storeReply keeps the reply of LARDER.META or LARDER.META-EDIT.
type storeReply struct {
	reply.Writer
	ok  bool
	err error
}

func (s *storeReply) Begin(int) reply.Writer { return s }
func (s *storeReply) End(int)                {}
func (s *storeReply) Simple(string)          { s.ok = true }
func (s *storeReply) Error(text string) {
	s.err = fmt.Errorf("the cluster's document cannot be stored: %s", text)
}
