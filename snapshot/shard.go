package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

// Pinned is a stable view of a shard's last completed checkpoint, unaffected by later checkpoints.
type Pinned struct {
	header Header
	view   *store.View
}

// Pin pins the last completed checkpoint of the engine's store. cluster and shard are recorded in the header.
func Pin(e *engine.Engine, cluster string, shard uint32) (*Pinned, error) {
	view, err := e.Store().View()
	if err != nil {
		return nil, err
	}
	m, ok := view.Meta()
	if !ok || m.Index == 0 {
		return nil, errors.Join(errors.New("snapshot: the shard has no checkpoint"), view.Close())
	}
	seed, err := keyspace.StateSeed(m.State)
	if err != nil {
		return nil, errors.Join(err, view.Close())
	}
	return &Pinned{view: view, header: Header{
		Cluster: cluster, Shard: shard, Seed: seed, Index: m.Index, Term: m.Term,
		Configuration: m.Configuration, ConfigurationIndex: m.ConfigurationIndex, State: m.State,
	}}, nil
}

// Header returns the snapshot's header.
func (p *Pinned) Header() Header { return p.header }

// Write writes the whole snapshot. If to has a method HasSpareCPUs() bool, several frames are compressed concurrently while
// that returns true.
func (p *Pinned) Write(to io.Writer) (Totals, error) { return p.write(to, versionPlain) }

// WriteCompact writes the whole snapshot in the compact format.
func (p *Pinned) WriteCompact(to io.Writer) (Totals, error) { return p.write(to, versionCompact) }

// WriteWithoutKeys writes a snapshot that has no records, and the state of keyspace.StateWithoutKeys.
func (p *Pinned) WriteWithoutKeys(to io.Writer) (_ Totals, err error) {
	h := p.header
	if h.State, err = keyspace.StateWithoutKeys(h.State); err != nil {
		return Totals{}, err
	}
	w, err := newWriter(to, h, versionCompact)
	if err != nil {
		return Totals{}, err
	}
	defer w.frames.abandon()
	return w.Close()
}

// newWriter begins a stream of the given version, or of its form with stamps if the store has those.
func (p *Pinned) newWriter(to io.Writer, version byte) (*Writer, error) {
	if p.view.HasStamps() {
		version += stampsOffset
	}
	return newWriter(to, p.header, version)
}

// write writes the snapshot. If the store is damaged, the stream ends with a damage frame.
func (p *Pinned) write(to io.Writer, version byte) (Totals, error) {
	w, err := p.newWriter(to, version)
	if err != nil {
		return Totals{}, err
	}
	w.frames.cpus, _ = to.(pacedWriter)
	defer w.frames.abandon()
	if err := p.view.StampedRecords(nil, w.add); err != nil {
		if errors.Is(err, store.ErrCorrupt) {
			_ = w.frames.write(kindDamage, []byte(err.Error())) // the reader fails either way
		}
		return Totals{}, err
	}
	return w.Close()
}

// Close releases the checkpoint.
func (p *Pinned) Close() error { return p.view.Close() }

// Keys returns the number of keys in the slots that the shard owns, or 0 if this release cannot read the state.
func (h Header) Keys() (keys int64) {
	state, _ := keyspace.SummarizeState(h.State)
	for _, n := range state.Keys {
		keys += n
	}
	return keys
}

// Staged is a snapshot that has been read and verified, but not yet installed.
type Staged struct {
	header      Header
	engine      *engine.Engine
	replacement *store.Replacement
}

// Stage reads and verifies a whole snapshot of the given shard, and stores it beside the shard's data. On failure it
// leaves nothing behind.
func Stage(e *engine.Engine, cluster string, shard uint32, from io.Reader) (_ *Staged, err error) {
	r, err := NewReader(from)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	h := r.Header()
	if h.Cluster != cluster || h.Shard != shard {
		return nil, fmt.Errorf("the snapshot belongs to shard %d of cluster %q, but this is shard %d of cluster %q", h.Shard, h.Cluster, shard, cluster)
	}
	if seed, err := keyspace.StateSeed(h.State); err != nil || seed != h.Seed {
		return nil, errors.Join(fmt.Errorf("%w: the hash seeds of its state and its header differ", ErrCorrupt), err)
	}
	replacement, err := e.Store().NewReplacement()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, replacement.Abort())
		}
	}()
	replacement.Expect(h.Keys())
	for {
		key, value, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if err := replacement.AddStamped(key, value, r.stamp); err != nil {
			return nil, err
		}
	}
	if err = replacement.Finish(h.Meta()); err != nil {
		return nil, err
	}
	return &Staged{header: h, engine: e, replacement: replacement}, nil
}

// Header returns the snapshot's header.
func (s *Staged) Header() Header { return s.header }

// Install replaces the shard's data with the snapshot; see engine.Install.
func (s *Staged) Install(ctx context.Context) error { return s.engine.Install(ctx, s.replacement) }

// Discard removes the staged data. After Install it does nothing, so it may be deferred.
func (s *Staged) Discard() error { return s.replacement.Abort() }
