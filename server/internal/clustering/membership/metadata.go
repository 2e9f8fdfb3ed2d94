package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/arch"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// metadataTimeout is how long a starting member waits for the cluster metadata, which it needs to redirect clients,
// before it serves without. It is longer than an election takes.
const metadataTimeout = 3 * time.Second

// OpenMeta sets Meta, given this node's replica of the meta group.
func (m *Member) OpenMeta(group *raftfsm.Group, e *engine.Engine) (*control.Meta, error) {
	m.metaGroup.Store(group)
	meta, err := control.OpenMeta(control.MetaOptions{
		Self: metadata.NodeID(m.ID.Node), Group: group, Engine: e, Client: m.Client, Addresses: m, Loop: metaLoop, Logger: m.log,
	})
	if err != nil {
		return nil, err
	}
	m.Meta.Store(meta)
	return meta, nil
}

// LoadMetadata calls OpenMeta, and starts tracking the cluster metadata. On a founder's first start it also writes the
// initial metadata.
func (m *Member) LoadMetadata(ctx context.Context, v *config.Values, group *raftfsm.Group, e *engine.Engine) error {
	meta, err := m.OpenMeta(group, e)
	if err != nil {
		return err
	}
	e.Keys().Observe(metadataObserver{meta})
	if m.Endpoint == nil && len(group.Stats().Servers) > 1 {
		return errNoPeers
	}
	if !group.IsSoleVoter() { // the other members supply the updates that this node has missed
		if m.joinView.Load() == nil {
			_, _ = meta.Wait(background.Shortly(ctx, metadataTimeout), func(*metadata.View) bool { return true }) // serve even after a timeout
		}
		return nil
	}
	if err := group.WaitReady(ctx); err != nil {
		return err
	}
	if err := meta.Refresh(); err != nil { // the view may date from the middle of the replay
		return err
	}
	if _, err := meta.Wait(background.Shortly(ctx, 20*time.Millisecond), func(*metadata.View) bool { return true }); err == nil {
		return nil // the metadata was in the log
	}
	if !m.ID.Founder {
		return nil // the metadata will arrive shortly
	}
	d, err := metadata.Found(m.ID.Cluster, m.ID.Seed, m.selfAsFounder(), v.Cluster.Shards, v.Cluster.Replicas)
	if err != nil {
		return err
	}
	d.FinalizedOn = arch.Native
	if v.Cluster.ReadReplicas > 0 {
		if d, err = (metadata.SetReadReplicas{Replicas: v.Cluster.ReadReplicas}).Apply(d); err != nil {
			return fmt.Errorf("read-replicas: %w", err)
		}
	}
	if v.Cluster.AutoBalance && v.Backup.FollowFrom == "" {
		if d, err = (metadata.SetAutoBalance{Mode: "on"}).Apply(d); err != nil {
			return fmt.Errorf("auto-balance: %w", err)
		}
	}
	if err := meta.Found(ctx, d); err != nil && !errors.Is(err, metadata.ErrRefused) {
		return fmt.Errorf("cannot bootstrap the cluster: %w", err)
	}
	_, err = meta.Wait(ctx, func(*metadata.View) bool { return true })
	return err
}

// metadataObserver implements keyspace.Observer. It notifies control.Meta when a key of the meta group changes.
type metadataObserver struct{ meta *control.Meta }

func (c metadataObserver) Touched(int, []byte)              { c.meta.Poke() }
func (c metadataObserver) Reaped(int, []byte)               {}
func (c metadataObserver) Flushing(int, keyspace.Look)      {}
func (c metadataObserver) Swapping(int, int, keyspace.Look) {}

// View returns this node's copy of the cluster metadata, or nil if it has none yet. Its version never falls while the node runs. A node
// that has just joined replays older versions, which may lack the password, so it uses the reply to its join until it has caught up.
func (m *Member) View() *metadata.View {
	joined := m.joinView.Load()
	if meta := m.Meta.Load(); meta != nil {
		if v := meta.View(); v != nil && (joined == nil || v.Metadata.Version >= joined.Metadata.Version) {
			return v
		}
	}
	return joined
}
