package control

import (
	"context"
	"slices"
	"sync"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/arch"
)

// RaiseToMinLevel completes an upgrade with a full stop. This node must lead the meta group, which below MinLevel it can only do with the
// votes of its own release. origin is the CPU architecture on which the cluster has run.
func (m *Meta) RaiseToMinLevel(ctx context.Context, origin string) error {
	_, err := m.Update(ctx, func(d metadata.Cluster) (metadata.Cluster, error) { return d.RaisedToMinLevel(origin), nil })
	return err
}

// SurveyUpgrade returns the status of the upgrade, or nil if it is finalized. It asks the nodes themselves, because the
// metadata does not show one that is on its way back to the previous release. own is this node's window.
func (m *Meta) SurveyUpgrade(ctx context.Context, v *metadata.View, own status.UpgradeWindow) *status.UpgradeReport {
	if v.Level >= own.Level {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, SurveyTimeout)
	defer cancel()
	nodes := slices.DeleteFunc(slices.Clone(v.Metadata.Nodes), func(n metadata.Node) bool { return n.State == metadata.NodeGone })
	windows := make([]*status.UpgradeWindow, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		calls.Go(func() {
			if n.ID == m.opts.Self {
				windows[i] = &own
			} else if p, err := m.opts.Client.Ping(ctx, n.Peer); err == nil && p.Node == n.ID {
				windows[i] = &p.Upgrade
			}
		})
	}
	calls.Wait()
	return status.NewUpgradeReport(v.Level, own.Level, nodes, windows)
}

// FinalizeIfDue finalizes the upgrade if finalize-after has passed on all nodes. own is this node's window.
func (m *Meta) FinalizeIfDue(ctx context.Context, own status.UpgradeWindow) error {
	v := m.View()
	if v == nil || own.Remaining != 0 || v.Metadata.NodeToUpgrade() != nil {
		return nil
	}
	if r := m.SurveyUpgrade(ctx, v, own); r == nil || r.SecondsLeft == nil || *r.SecondsLeft > 0 {
		return nil
	}
	_, err := m.Do(ctx, metadata.Finalize{Level: own.Level, Architecture: arch.Native})
	return err
}
