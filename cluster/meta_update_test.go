package cluster

import (
	"errors"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
)

// applyAsBatch queues operations behind a blocked update, so that the leader handles them as one batch, and returns their results. The
// blocked update calls beforeBatch when it resumes.
func applyAsBatch(t *testing.T, m *control.Meta, beforeBatch func(), list ...metadata.Op) ([]control.OpDone, []error) {
	busy, release := make(chan struct{}), make(chan struct{})
	var calls sync.WaitGroup
	calls.Go(func() {
		_, _ = m.Update(t.Context(), func(d metadata.Cluster) (metadata.Cluster, error) { // a no-op update
			close(busy)
			<-release
			beforeBatch()
			return d, nil
		})
	})
	<-busy
	done, errs := make([]control.OpDone, len(list)), make([]error, len(list))
	for i, o := range list {
		calls.Go(func() { done[i], errs[i] = m.Apply(t.Context(), o) })
		synctest.Wait()
	}
	close(release)
	calls.Wait()
	return done, errs
}

// metaLeader waits until the cluster has converged, and returns the meta group's leader.
func (w *testNetwork) metaLeader(nodes []*testNode) (leader *testNode) {
	w.eventually("the cluster converges", func() bool {
		for _, n := range nodes {
			if n.meta.Load().Leads() {
				leader = n
			}
		}
		return leader != nil && len(nodes[0].currentMetadata().Voters) == 3 && len(nodes[0].currentMetadata().Shards[0].Replicas) == 3 && w.converged(nodes...)
	})
	return leader
}

// TestQueuedUpdatesShareOneVersion checks that batched operations get individual results, and that a refused one does not affect the
// others.
func TestQueuedUpdatesShareOneVersion(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, w *testNetwork) {
		nodes := w.startCluster(2, 3)
		leader := w.metaLeader(nodes)
		one := func(from, to uint32, slot uint16) metadata.Op {
			return metadata.MigrateSlots{From: from, To: to, Slots: []metadata.Range{{From: slot, To: slot}}}
		}
		done, errs := applyAsBatch(t, leader.meta.Load(), func() {}, one(1, 2, 0), one(1, 2, 0), metadata.RemoveShard{Shard: 7}, one(2, 1, metadata.Slots-1))
		if errs[0] != nil || !errors.Is(errs[1], metadata.ErrRefused) || !errors.Is(errs[2], metadata.ErrRefused) || errs[3] != nil {
			t.Fatal(errs)
		}
		if done[0].Version != done[3].Version || done[3].LastID != done[0].LastID+1 {
			t.Errorf("the two migrations have the results %+v and %+v", done[0], done[3])
		}
		w.eventually("all nodes have the same document", func() bool {
			d := leader.currentMetadata()
			return len(d.Migrations) == 2 && reflect.DeepEqual(d, nodes[1].currentMetadata()) && reflect.DeepEqual(d, nodes[2].currentMetadata())
		})
	})
}

// TestUncommittedUpdateDoesNotCauseRefusal checks that an operation is not refused because it conflicts with one in the same batch
// that never commits.
func TestUncommittedUpdateDoesNotCauseRefusal(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, w *testNetwork) {
		leader := w.metaLeader(w.startCluster(2, 3))
		o := metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 0}}}
		_, errs := applyAsBatch(t, leader.meta.Load(), leader.isolate, o, o)
		for _, err := range errs {
			if !errors.Is(err, raftfsm.ErrIndeterminate) {
				t.Errorf("an isolated leader returned %v, want ErrIndeterminate", err)
			}
		}
	})
}

// TestLargeClusterThrottlesMetadataUpdates checks that updates are delayed in a large cluster, except those that clients of frozen
// slots wait for.
func TestLargeClusterThrottlesMetadataUpdates(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, w *testNetwork) {
		n := w.start(clustertest.Node(1, ""))
		n.bootstrap(2, 1)
		w.eventually("the shards are bootstrapped", func() bool { return n.currentMetadata().Version > 0 && n.currentMetadata().Shards[1].Born })
		n.agent.Close() // the agent would contact the other nodes, which do not exist
		m := n.meta.Load()
		_, err := m.Update(t.Context(), func(d metadata.Cluster) (metadata.Cluster, error) {
			d.Nodes = clustertest.Nodes(1, 100, 0)
			return d, nil
		})
		w.check(err)
		id := n.currentMetadata().NextID
		for _, c := range []struct {
			op        metadata.Op
			throttled bool
		}{
			{metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 0}}}, true},
			{metadata.AttemptMigration{Migration: id}, true},
			{metadata.OwnMigration{Migration: id, Attempt: 1}, false},
			{metadata.FlipMigration{Migration: id, Attempt: 1}, false},
			{metadata.EndMigration{Migration: id}, true},
		} {
			begun := time.Now()
			_, err := m.Apply(t.Context(), c.op)
			if w.check(err); time.Since(begun) >= 50*time.Millisecond != c.throttled {
				t.Errorf("%T takes %v", c.op, time.Since(begun))
			}
		}
	})
}
