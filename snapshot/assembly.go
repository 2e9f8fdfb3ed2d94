package snapshot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
)

// WritePart writes a valid stream of the records whose stored keys are greater than after, or of all records if after
// is empty. If it finds corruption in the store, it ends the stream there and returns that error as damage.
func (p *Pinned) WritePart(to io.Writer, after []byte) (damage, err error) {
	w, err := p.newWriter(to, versionPlain)
	if err != nil {
		return nil, err
	}
	if err = p.view.StampedRecords(after, w.add); errors.Is(err, store.ErrCorrupt) {
		damage = err
	} else if err != nil {
		return nil, err
	}
	_, err = w.Close()
	return damage, err
}

// Assembly builds a replacement for a damaged store from consecutive parts (Pinned.WritePart). The parts may come from
// different replicas, but all describe the shard at one index.
type Assembly struct {
	engine      *engine.Engine
	cluster     string
	shard       uint32
	replacement *store.Replacement
	header      *Header // of the first part
	lastKey     []byte
	err         error
}

// NewAssembly begins an assembly. The caller must call Discard when it is done.
func NewAssembly(e *engine.Engine, cluster string, shard uint32) (*Assembly, error) {
	r, err := e.Store().NewReplacement()
	if err != nil {
		return nil, err
	}
	return &Assembly{engine: e, cluster: cluster, shard: shard, replacement: r}, nil
}

// Header returns the header of the first part, or nil if none has been read.
func (a *Assembly) Header() *Header { return a.header }

// Last returns the last stored key that has been added, after which the next part begins.
func (a *Assembly) Last() []byte { return a.lastKey }

// Err returns the error of a failed write to the local disk. It ends the assembly.
func (a *Assembly) Err() error { return a.err }

// Add reads one part. If the stream fails, the records that passed their checksums are kept, and another part can
// continue after them.
func (a *Assembly) Add(from io.Reader) error {
	r, err := NewReader(from)
	if err != nil {
		return err
	}
	defer r.Close()
	switch h := r.Header(); {
	case h.Cluster != a.cluster || h.Shard != a.shard:
		return fmt.Errorf("the replica sent records of another shard: shard %d of cluster %q", h.Shard, h.Cluster)
	case a.header == nil:
		a.header = &h
		a.replacement.Expect(h.Keys())
	case h.Index != a.header.Index || h.Term != a.header.Term || !bytes.Equal(h.State, a.header.State):
		return fmt.Errorf("the replicas' states at index %d differ", a.header.Index)
	}
	for {
		key, value, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if a.err = a.replacement.AddStamped(key, value, r.stamp); a.err != nil {
			return a.err
		}
		a.lastKey = append(a.lastKey[:0], key...)
	}
}

// Finish makes the records durable, after the part that reaches the end of the shard.
func (a *Assembly) Finish() error { return a.replacement.Finish(a.header.Meta()) }

// Install replaces the engine's state, after Finish; see engine.Repair.
func (a *Assembly) Install(ctx context.Context) error { return a.engine.Repair(ctx, a.replacement) }

// Discard removes the records. After Install it does nothing.
func (a *Assembly) Discard() error { return a.replacement.Abort() }
