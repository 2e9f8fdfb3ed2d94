package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/raftfsm"
)

// Reasons, besides ErrRefused, why a metadata change was not applied. After raftfsm.ErrIndeterminate it may have been
// applied.
var (
	// ErrNoLeader means that no leader of the meta group could be reached in time.
	ErrNoLeader = errors.New("the meta group currently has no leader")
	// ErrNoMetadata means that this node has not received the metadata yet.
	ErrNoMetadata = errors.New("this node has not received the cluster metadata yet")
)

// MetaPort is the part of the local meta group replica that Meta uses. raftfsm.Group implements it.
type MetaPort interface {
	Propose(*raftfsm.Proposal)
	CanRead() bool
	Leader() (raft.ServerAddress, raft.ServerID)
}

// MetaStore is the part of the meta group's engine that Meta uses. engine.Engine implements it.
type MetaStore interface {
	AppliedIndex() uint64
	Clock() int64
	Detached(desc *command.Command, db int, args [][]byte, now int64, seed uint64, w reply.Writer) (due bool, err error)
}

// MetaOptions holds the arguments of OpenMeta.
type MetaOptions struct {
	Self   metadata.NodeID
	Group  MetaPort
	Engine MetaStore
	// Client calls other nodes.
	Client *Client
	// Addresses, if set, locates the leader, whose new address may not be committed yet.
	Addresses AddressBook
	// Loop is the pseudo event loop ID in the origin of Meta's entries.
	Loop   uint32
	Logger *slog.Logger
}

// metaPollInterval is how often Meta checks the applied index while that changes. Polls find the changes that no Poke announces.
const metaPollInterval = 20 * time.Millisecond

// EnsureDefaults sets default values for unset options.
func (o *MetaOptions) EnsureDefaults() {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// Validate returns an error that lists all invalid options.
func (o *MetaOptions) Validate() error {
	var f metadata.Problems
	f.Check(metadata.IsHexID(string(o.Self)), "cluster options: Self is not a valid node ID")
	f.Check(o.Group != nil, "cluster options: no Group")
	f.Check(o.Engine != nil, "cluster options: no Engine")
	f.Check(o.Client != nil, "cluster options: no Client")
	return errors.Join(f...)
}

// Meta tracks this node's copy of the cluster metadata, and submits changes to it. It is safe for concurrent use.
type Meta struct {
	opts      MetaOptions
	view      atomic.Pointer[metadata.View]
	queue     chan *update // to storeUpdates (meta_update.go)
	urgent    chan *update // like queue, but bypasses the delay between versions
	wake      chan struct{}
	stop      chan struct{}
	closeOnce sync.Once
	loops     sync.WaitGroup

	mu struct {
		lock.Mutex[metadataLock]
		applied uint64           // applied index at the last refresh
		decoded metadata.Decoded // the metadata of the current view
		// closed and replaced when the view changes
		changed chan struct{}
	}
}

// OpenMeta loads the local copy of the metadata and starts tracking it.
func OpenMeta(o MetaOptions) (*Meta, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	m := &Meta{opts: o, queue: make(chan *update), urgent: make(chan *update), wake: make(chan struct{}, 1), stop: make(chan struct{})}
	m.mu.changed = make(chan struct{})
	if err := m.refresh(); err != nil && !errors.Is(err, store.ErrCorrupt) { // the group repairs damage
		return nil, err
	}
	m.loops.Go(m.refreshLoop)
	m.loops.Go(m.storeUpdates)
	return m, nil
}

// Close stops Meta's goroutines. The group and the engine stay open.
func (m *Meta) Close() {
	m.closeOnce.Do(func() { close(m.stop) })
	m.loops.Wait()
}

// Poke notifies Meta that the meta group has applied an entry, or is about to finish applying one. It does not block.
func (m *Meta) Poke() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// Refresh returns after the view reflects all entries that the meta group has applied.
func (m *Meta) Refresh() error {
	m.invalidate()
	return m.refresh()
}

// refreshLoop refreshes the view periodically and after each Poke, until Close.
func (m *Meta) refreshLoop() {
	var changes tick.Activity
	var broken, lastApplied uint64
	for poller := changes.NewPoller(); ; {
		due, _ := poller.Next(metaPollInterval) // only this goroutine notes changes
		select {
		case <-m.stop:
			return
		case <-due:
		case <-m.wake:
			m.invalidate()
			changes.Note()
		}
		applied := m.opts.Engine.AppliedIndex()
		if applied != lastApplied {
			lastApplied = applied
			changes.Note()
		}
		if err := m.refresh(); err != nil && applied != broken {
			broken = applied
			m.opts.Logger.Error("the cluster metadata cannot be read; keeping the previous version", "error", err)
		}
	}
}

// invalidate makes the next refresh read the metadata unconditionally, because the applied index may not include the
// entry that changed it yet.
func (m *Meta) invalidate() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.applied = 0
}

// refresh updates the view if entries have been applied since the last refresh.
func (m *Meta) refresh() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	applied := m.opts.Engine.AppliedIndex()
	if applied == m.mu.applied {
		return nil
	}
	next, err := readNewer(m.opts.Engine, &m.mu.decoded)
	if err != nil {
		return err
	}
	if next.Cluster != nil {
		m.mu.decoded = next
		m.view.Store(metadata.NewView(next.Cluster))
		close(m.mu.changed)
		m.mu.changed = make(chan struct{})
	}
	m.mu.applied = applied
	return nil
}

// readNewer decodes the stored metadata. The result has no Cluster if there is none, or if it is not newer than known.
func readNewer(e MetaStore, known *metadata.Decoded) (metadata.Decoded, error) {
	w := metaDecoder{known: known}
	desc := command.Lookup([]byte("GET"))
	args := [][]byte{[]byte(desc.Name), []byte(command.MetaKey)}
	if readInPlace(e, desc, args, &w) {
		return w.next, w.err
	}
	w = metaDecoder{known: known}
	if _, err := e.Detached(desc, 0, args, e.Clock(), 0, &w); err != nil {
		return metadata.Decoded{}, fmt.Errorf("read the cluster metadata: %w", err)
	}
	return w.next, w.err
}

// readInPlace runs a read without the copy of its key that Detached makes. It returns false if that is not possible.
func readInPlace(e MetaStore, desc *command.Command, args [][]byte, w reply.Writer) bool {
	source, ok := e.(*engine.Engine)
	if !ok {
		return false
	}
	r := source.NewReader()
	r.Begin(e.Clock(), 0)
	defer r.End()
	outcome, err := r.Do(desc, 0, args, w)
	return err == nil && outcome == engine.Answered
}

// Read reads the metadata from an engine that no Raft group is using.
func Read(e MetaStore) (metadata.Cluster, error) {
	stored, err := readNewer(e, &metadata.Decoded{})
	if err != nil {
		return metadata.Cluster{}, err
	}
	if stored.Cluster == nil {
		return metadata.Cluster{}, ErrNoMetadata
	}
	return *stored.Cluster, nil
}

// metaDecoder is a reply.Writer that decodes the reply to a GET of the metadata, if that is newer than known.
type metaDecoder struct {
	reply.Writer
	known *metadata.Decoded
	next  metadata.Decoded
	err   error
}

func (d *metaDecoder) Bulk(stored []byte) {
	version, text, ok := command.SplitMeta(stored)
	switch {
	case !ok:
		d.err = fmt.Errorf("%w: it has no version", metadata.ErrInvalid)
	case d.known.Cluster == nil || version > d.known.Version:
		d.next, d.err = d.known.DecodeNext(text)
		if d.err == nil && d.next.Version != version {
			d.err = fmt.Errorf("%w: version %d is stored as version %d", metadata.ErrInvalid, d.next.Version, version)
		}
	}
}

func (d *metaDecoder) Null() {}

// View returns this node's copy of the metadata, or nil if it has none yet. The copy may lag behind the committed
// state.
func (m *Meta) View() *metadata.View { return m.view.Load() }

// Changed returns a channel that is closed when the view next changes.
func (m *Meta) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.changed
}

// Wait blocks until there is a view that satisfies wanted, and returns it.
func (m *Meta) Wait(ctx context.Context, wanted func(*metadata.View) bool) (*metadata.View, error) {
	for {
		changed := m.Changed()
		if v := m.View(); v != nil && wanted(v) {
			return v, nil
		}
		select {
		case <-changed:
		case <-m.stop:
			return nil, raftfsm.ErrClosed
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for the cluster metadata: %w", context.Cause(ctx))
		}
	}
}

// Views returns an iterator that yields the current view immediately, after each change, and once per period, until ctx
// ends. It yields nothing while there is no view.
func (m *Meta) Views(ctx context.Context, period time.Duration) func(yield func(*metadata.View) bool) {
	return m.ViewsOrWake(ctx, period, nil)
}

// ViewsOrWake is like Views, but also yields whenever it receives from wake.
func (m *Meta) ViewsOrWake(ctx context.Context, period time.Duration, wake <-chan struct{}) func(yield func(*metadata.View) bool) {
	return func(yield func(*metadata.View) bool) {
		timer := time.NewTimer(tick.Delay(period))
		defer timer.Stop()
		for ctx.Err() == nil {
			changed := m.Changed()
			if v := m.View(); v != nil && !yield(v) {
				return
			}
			select {
			case <-ctx.Done():
			case <-changed:
			case <-wake:
			case <-timer.C:
				timer.Reset(tick.Delay(period))
			}
		}
	}
}

// Leads reports whether this node leads the meta group and has applied all entries of earlier terms.
func (m *Meta) Leads() bool { return m.opts.Group.CanRead() }

// LeaderRetryDelay is the delay before another attempt to reach a leader.
const LeaderRetryDelay = 50 * time.Millisecond

// Do applies an Op on the meta group's leader, and returns the local view once it reflects the change. It retries until
// ctx ends while there is no leader.
func (m *Meta) Do(ctx context.Context, o metadata.Op) (*metadata.View, error) {
	v, _, err := m.Begin(ctx, o)
	return v, err
}

// Begin is like Do for an Op that starts a move or a migration, and also returns its ID. It may already have ended in
// the returned view.
func (m *Meta) Begin(ctx context.Context, o metadata.Op) (v *metadata.View, id uint64, err error) {
	for {
		done, err := m.applyOnLeader(ctx, o)
		if err == nil {
			v, err = m.Wait(ctx, func(v *metadata.View) bool { return v.Metadata.Version >= done.Version })
			return v, done.LastID, err
		}
		if !errors.Is(err, raftfsm.ErrNotLeader) && !errors.Is(err, raftfsm.ErrBusy) && !errors.Is(err, ErrNoLeader) {
			return nil, 0, err
		}
		select {
		case <-time.After(LeaderRetryDelay):
		case <-m.stop:
			return nil, 0, raftfsm.ErrClosed
		case <-ctx.Done():
			return nil, 0, fmt.Errorf("%w: %w", ErrNoLeader, err)
		}
	}
}

// DoIdempotent is Do for an Op that may be applied twice. It gives up on a leader that has been replaced, because a silent one would
// hold the request until ctx ends.
func (m *Meta) DoIdempotent(ctx context.Context, o metadata.Op) (v *metadata.View, err error) {
	for {
		attempt, cancel := context.WithCancel(ctx)
		var watcher sync.WaitGroup
		_, leader := m.opts.Group.Leader()
		watcher.Go(func() {
			defer cancel()
			for range m.Views(attempt, LeaderRetryDelay) {
				if _, now := m.opts.Group.Leader(); now != leader {
					return
				}
			}
		})
		v, err = m.Do(attempt, o)
		replaced := attempt.Err() != nil && ctx.Err() == nil
		cancel()
		watcher.Wait()
		if err == nil || !replaced {
			return v, err
		}
	}
}

// Latest returns a view that includes all changes committed before the call. Use it instead of View before deleting a
// replica or bootstrapping a group, because View can be far behind after a start.
func (m *Meta) Latest(ctx context.Context) (*metadata.View, error) { return m.Do(ctx, metadata.Look{}) }

// applyOnLeader makes one attempt to apply an Op on the current leader.
func (m *Meta) applyOnLeader(ctx context.Context, o metadata.Op) (done OpDone, err error) {
	if m.Leads() {
		return m.Apply(ctx, o)
	}
	at, err := m.LeaderAddress()
	if err != nil {
		return done, err
	}
	done, err = m.opts.Client.applyOp(ctx, at, o)
	if _, unsent := errors.AsType[DialError](err); unsent {
		err = fmt.Errorf("%w: %w", ErrNoLeader, err)
	}
	return done, err
}

// LeaderAddress returns the cluster address of the meta group's leader. It returns ErrNoLeader if that is unknown or is
// this node.
func (m *Meta) LeaderAddress() (string, error) {
	address, id := m.opts.Group.Leader()
	if id == "" || metadata.NodeID(id) == m.opts.Self {
		return "", ErrNoLeader
	}
	if m.opts.Addresses != nil {
		return cmp.Or(m.opts.Addresses.PeerAddress(metadata.NodeID(id)), string(address)), nil
	}
	if v := m.View(); v != nil && v.Address(metadata.NodeID(id)) != "" {
		return v.Address(metadata.NodeID(id)), nil
	}
	return string(address), nil
}

// Apply applies an Op on this node, which must lead the meta group.
func (m *Meta) Apply(ctx context.Context, o metadata.Op) (done OpDone, err error) {
	if j, ok := o.(*metadata.Join); ok {
		o = *j
	}
	if j, ok := o.(metadata.Join); ok {
		if err := m.checkIncarnation(ctx, j.Node); err != nil {
			return done, err
		}
		j.Departed = m.findDeparted(ctx, j.Node)
		o = m.fillSuperseded(ctx, j)
	}
	var d *metadata.Cluster
	switch o.(type) {
	case *metadata.Look, metadata.Look:
		d, err = m.barrier(ctx)
	case *metadata.OwnMigration, metadata.OwnMigration, *metadata.FlipMigration, metadata.FlipMigration: // clients of frozen slots wait for these
		d, err = m.enqueue(ctx, m.urgent, o.Apply)
	default:
		d, err = m.Update(ctx, o.Apply)
	}
	if errors.Is(err, metadata.ErrRemoved) { // the node will stop and advise deleting its data, so a deposed leader must not answer
		if _, err = m.barrier(ctx); err == nil {
			d, err = m.Update(ctx, o.Apply)
		}
	}
	if err != nil {
		return done, err
	}
	return OpDone{d.Version, d.NextID - 1}, nil
}

// fillSuperseded returns j with Superseded set to the members at whose cluster address the joining node now answers. If
// the joining node is new, those members have lost their data and will never return.
func (m *Meta) fillSuperseded(ctx context.Context, j metadata.Join) metadata.Join {
	j.Superseded = nil
	v := m.View()
	if v == nil || v.Node(j.Node.ID) != nil {
		return j
	}
	for _, n := range v.Metadata.Nodes {
		if n.ID == j.Node.ID || n.State == metadata.NodeGone || n.Peer != j.Node.Peer {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		p, err := m.opts.Client.Ping(ctx, n.Peer)
		cancel()
		if err == nil && p.Node == j.Node.ID {
			j.Superseded = append(j.Superseded, n.ID)
		}
	}
	return j
}
