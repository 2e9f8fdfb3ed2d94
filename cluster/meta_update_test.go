package cluster

import (
	"bytes"
	"errors"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm"
)

// together has the leader get Ops while it is busy with another change, which calls first. It returns their results.
func together(t *testing.T, m *Meta, first func(), list ...Op) ([]opDone, []error) {
	busy, release := make(chan struct{}), make(chan struct{})
	var calls sync.WaitGroup
	calls.Go(func() {
		_, _ = m.Update(t.Context(), func(d Document) (Document, error) { // it changes nothing
			close(busy)
			<-release
			first()
			return d, nil
		})
	})
	<-busy
	done, errs := make([]opDone, len(list)), make([]error, len(list))
	for i, o := range list {
		calls.Go(func() { done[i], errs[i] = m.Apply(t.Context(), o) })
		synctest.Wait()
	}
	close(release)
	calls.Wait()
	return done, errs
}

// metaLeader waits until the cluster has settled, and returns the node that leads the meta group.
func (w *world) metaLeader(nodes []*testNode) (leader *testNode) {
	w.eventually("the cluster settles", func() bool {
		for _, n := range nodes {
			if n.meta.Load().Leads() {
				leader = n
			}
		}
		return leader != nil && len(nodes[0].document().Voters) == 3 && len(nodes[0].document().Shards[0].Replicas) == 3 && w.settled(nodes...)
	})
	return leader
}

// TestWaitingChangesShareAVersion: each of them has its own result, and a refused one does not affect the others.
func TestWaitingChangesShareAVersion(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		nodes := w.joined(2, 3)
		leader := w.metaLeader(nodes)
		one := func(from, to uint32, slot uint16) Op {
			return MigrateSlots{From: from, To: to, Slots: []Range{{From: slot, To: slot}}}
		}
		done, errs := together(t, leader.meta.Load(), func() {}, one(1, 2, 0), one(1, 2, 0), RemoveShard{7}, one(2, 1, Slots-1))
		if errs[0] != nil || !errors.Is(errs[1], ErrRefused) || !errors.Is(errs[2], ErrRefused) || errs[3] != nil {
			t.Fatal(errs)
		}
		if done[0].Version != done[3].Version || done[3].LastID != done[0].LastID+1 {
			t.Errorf("the two migrations have the results %+v and %+v", done[0], done[3])
		}
		w.eventually("all nodes have the same document", func() bool {
			d := leader.document()
			return len(d.Migrations) == 2 && reflect.DeepEqual(d, nodes[1].document()) && reflect.DeepEqual(d, nodes[2].document())
		})
	})
}

// TestRefusalNeedsAStoredReason: a change is not refused because of another one that is never committed.
func TestRefusalNeedsAStoredReason(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		leader := w.metaLeader(w.joined(2, 3))
		o := MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 0}}}
		_, errs := together(t, leader.meta.Load(), leader.isolate, o, o)
		for _, err := range errs {
			if !errors.Is(err, raftfsm.ErrIndeterminate) {
				t.Errorf("a leader that is cut off answers %v", err)
			}
		}
	})
}

// TestEditsWaitForTheUpgrade: a node of an earlier release would stop at LARDER.META-EDIT.
func TestEditsWaitForTheUpgrade(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		old := aNode(1, "")
		old.FeatureLevel = 2
		n := w.start(old)
		n.found(1, 3)
		w.eventually("the shard's own updates are in the log", func() bool {
			s := n.document().Shard(1)
			return s != nil && s.Born && s.Leader != ""
		})
		hasEdits := func() bool {
			log := n.log.Shard(MetaGroup)
			last, err := log.LastIndex()
			w.check(err)
			for i := range last {
				var e raft.Log
				w.check(log.GetLog(i+1, &e))
				if bytes.Contains(e.Data, []byte("META-EDIT")) {
					return true
				}
			}
			return false
		}
		for _, c := range []struct {
			op    Op
			edits bool
		}{{SetReplicationFactor{5}, false}, {Join{Node: aNode(1, "")}, false}, {SetReplicationFactor{3}, true}} {
			_, err := n.meta.Load().Do(t.Context(), c.op)
			if w.check(err); hasEdits() != c.edits {
				t.Errorf("after %+v the log has edits: %t", c.op, !c.edits)
			}
		}
	})
}

// TestRestBetweenVersions: in a large cluster a change waits for the rest after the one before, unless clients of frozen slots wait for it.
func TestRestBetweenVersions(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		n := w.start(aNode(1, ""))
		n.found(2, 1)
		w.eventually("the shards are founded", func() bool { return n.document().Version > 0 && n.document().Shards[1].Born })
		n.agent.Close() // it would ask the other nodes, which do not exist
		m := n.meta.Load()
		_, err := m.Update(t.Context(), func(d Document) (Document, error) {
			d.Nodes = nodesOf(1, 100, 0)
			return d, nil
		})
		w.check(err)
		id := n.document().NextID
		for _, c := range []struct {
			op    Op
			rests bool
		}{
			{MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 0}}}, true},
			{AttemptMigration{Migration: id}, true},
			{OwnMigration{Migration: id, Attempt: 1}, false},
			{FlipMigration{Migration: id, Attempt: 1}, false},
			{EndMigration{Migration: id}, true},
		} {
			begun := time.Now()
			_, err := m.Apply(t.Context(), c.op)
			if w.check(err); time.Since(begun) >= 100*versionDelayPerNode != c.rests {
				t.Errorf("%T takes %v", c.op, time.Since(begun))
			}
		}
	})
}
