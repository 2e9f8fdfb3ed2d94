package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/raftfsm"
)

// pairWorkload is a cluster of three shards on three nodes, with clients that write pairs of keys. The second key is written, to
// another shard, after the first write is acknowledged.
type pairWorkload struct {
	*testNetwork
	nodes      []*testNode
	ctx        context.Context // canceled when the workload stops
	workers    sync.WaitGroup
	pairs      atomic.Int64
	migrations atomic.Int64 // completed slot migrations
}

const pairWriters = 4

// pairKeys returns a writer's keys. Both are in slots that migrate, initially owned by shards 1 and 2.
func pairKeys(writer int) (first, second string) {
	find := func(what string, from, to uint16) string {
		for i := 0; ; i++ {
			key := fmt.Sprintf("%s:%d:%d", what, writer, i)
			if slot := keyspace.Slot([]byte(key)); slot >= from && slot <= to {
				return key
			}
		}
	}
	return find("first", 0, 999), find("second", 6000, 6999)
}

func newPairWorkload(t *testing.T, w *testNetwork) (l *pairWorkload, stop func()) {
	l = &pairWorkload{testNetwork: w, nodes: w.startCluster(3, 3)}
	w.eventually("the cluster converges", func() bool { return w.converged(l.nodes...) && len(l.nodes[0].currentMetadata().Nodes) == 3 })
	for _, s := range l.nodes[0].currentMetadata().Shards {
		own := [][][]byte{command.SlotsArgs(command.SlotsDisown, 0, 0, s.Foreign())}
		w.eventually("a shard owns its slots", func() bool {
			replies, err := l.log(s.ID).Propose(t.Context(), own)
			return err == nil && replies[0].Err() == nil
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	l.ctx = ctx
	return l, func() { cancel(); l.workers.Wait() }
}

// log returns a shard's log, accessed through the first node.
func (l *pairWorkload) log(shard uint32) control.ShardLog {
	n := l.nodes[0]
	return control.RemoteLog{Shard: shard, Client: n.client, View: n.meta.Load().View, Local: n.shardLog, Patience: 5 * time.Second,
		Leader: func(uint32) metadata.NodeID { return "" }}
}

// set writes a key on the leader of the shard that owns it, with retries. It returns false if the workload stops first.
func (l *pairWorkload) set(key string, n int64) bool {
	for l.ctx.Err() == nil {
		for _, node := range l.nodes {
			for shard := uint32(1); shard <= 3; shard++ {
				m := node.markable(shard)
				if m == nil || m.Slots().State(keyspace.Slot([]byte(key))) != keyspace.Owned {
					continue
				}
				group := m.Group.(delayedGroup).Group
				if !group.CanRead() {
					continue
				}
				replies := &control.LogReplies{List: make([]control.LogReply, 1)}
				b := &engine.Batch{Replies: replies}
				args := clustertest.Args("SET", key, strconv.FormatInt(n, 10))
				b.AddWrite(command.Lookup(args[0]), 0, args)
				done := make(chan error, 1)
				group.Propose(&raftfsm.Proposal{Batch: b, Done: func(_ *raftfsm.Proposal, err error) { done <- err }})
				if err := <-done; err == nil && replies.List[0].Error == "" {
					return true
				}
			}
		}
		time.Sleep(time.Millisecond) // no leader yet
	}
	return false
}

// run starts goroutines that write pairs, transfer leadership and migrate slots until the workload stops.
func (l *pairWorkload) run() {
	for i := range pairWriters {
		first, second := pairKeys(i)
		l.workers.Go(func() {
			for n := int64(1); l.set(first, n) && l.set(second, n); n++ {
				l.pairs.Add(1)
				time.Sleep(5 * time.Millisecond) // simulated time advances only when all goroutines block
			}
		})
	}
	l.workers.Go(func() {
		for i := 0; l.ctx.Err() == nil; i++ {
			for _, n := range l.nodes {
				if r := n.openReplicas()[uint32(i%3+1)]; r != nil && r.CanRead() {
					_ = r.TransferToFurthest() // fails if no follower has caught up
					break
				}
			}
			time.Sleep(400 * time.Millisecond)
		}
	})
	for _, slots := range []metadata.Range{{From: 0, To: 999}, {From: 6000, To: 6999}} {
		l.workers.Go(func() {
			for to := uint32(3); l.ctx.Err() == nil; to = to%3 + 1 {
				l.migrate(slots, to)
				time.Sleep(200 * time.Millisecond)
			}
		})
	}
}

// migrate migrates slots to a shard, restarting the migrator until it completes.
func (l *pairWorkload) migrate(slots metadata.Range, to uint32) {
	meta := l.nodes[0].meta.Load()
	from := clustertest.OwnerOf(meta.View().Metadata, slots.From)
	if from == to {
		return
	}
	_, id, err := meta.Begin(l.ctx, &metadata.MigrateSlots{From: from, To: to, Slots: []metadata.Range{slots}})
	for err == nil && l.ctx.Err() == nil {
		for _, n := range l.nodes {
			log := n.shardLog(from)
			if log == nil {
				continue
			}
			n.mu.Lock()
			e := n.replicas[from].engine
			n.mu.Unlock()
			g := agent.NewMigrator(agent.MigratorOptions{Metadata: n.meta.Load(), Source: log, ExportIn: e.SlotExportIn, Seed: e.Keys().Seed, Target: l.log})
			ctx, cancel := context.WithTimeout(l.ctx, 5*time.Second)
			_ = g.Run(ctx, id) // fails if the leader changes
			cancel()
		}
		if v, e := meta.Latest(l.ctx); e == nil && v.Metadata.Migration(id) == nil {
			l.migrations.Add(1)
			return
		}
		time.Sleep(time.Millisecond)
	}
}

func (l *pairWorkload) marker(n *testNode) *control.Marker {
	return &control.Marker{Self: n.self.ID, Latest: n.meta.Load().Latest, Client: n.client, Markable: n.markable, Clock: time.Now}
}

// replayedShard is a shard's state, rebuilt from a prefix of its log.
type replayedShard struct {
	e       *engine.Engine
	applied uint64
}

func newReplayedShard(t *testing.T) *replayedShard {
	o := engine.Options{Store: store.Options{FS: vfs.NewMem(), Dir: "db"}, Random: func() uint64 { return 42 }, Reserve: 1 << 30, Logger: slog.New(slog.DiscardHandler)}
	o.Store.Logger = o.Logger
	e, err := engine.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	return &replayedShard{e: e}
}

// advance applies a shard's log up to a position, reading from any node that has that entry.
func (r *replayedShard) advance(t *testing.T, nodes []*testNode, shard uint32, to metadata.Position) {
	t.Helper()
	for _, n := range nodes {
		log := n.log.Shard(uint64(shard))
		var l raft.Log
		if err := log.GetLog(to.Index, &l); err != nil || l.Term != to.Term {
			continue
		}
		for r.applied < to.Index {
			if err := log.GetLog(r.applied+1, &l); err != nil {
				t.Fatal(err)
			}
			if r.applied++; l.Type != raft.LogCommand {
				continue
			}
			if err := r.e.Apply(l.Index, l.Term, l.Data, nil); err != nil {
				t.Fatal(err)
			}
		}
		return
	}
	t.Fatalf("no node has entry %+v of shard %d", to, shard)
}

// bulkCapture is a reply.Writer that captures the reply of GET.
type bulkCapture struct {
	reply.Writer
	bytes []byte
}

func (b *bulkCapture) Bulk(text []byte) { b.bytes = slices.Clone(text) }
func (b *bulkCapture) Null()            {}

func (r *replayedShard) get(t *testing.T, key string) (n int64) {
	t.Helper()
	var text bulkCapture
	if _, err := r.e.Detached(command.Lookup([]byte("GET")), 0, clustertest.Args("GET", key), r.e.Clock(), 0, &text); err != nil {
		t.Fatal(err)
	}
	n, _ = strconv.ParseInt(string(text.bytes), 10, 64) // 0 if the key is missing
	return n
}

// TestRestorePointsAreConsistentAcrossShards creates restore points from two nodes during writes, leader changes and migrations. At
// each restore point, every key has one owner, and no second write of a pair is present without the first.
func TestRestorePointsAreConsistentAcrossShards(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	inSimulatedTime(t, testRestorePointsAreConsistentAcrossShards)
}

func testRestorePointsAreConsistentAcrossShards(t *testing.T, w *testNetwork) {
	l, stop := newPairWorkload(t, w)
	l.run()
	var mu sync.Mutex
	var cuts []metadata.Cut
	var marking sync.WaitGroup
	began := time.Now()
	enough := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(cuts) >= 20 && l.migrations.Load() >= 6 && time.Since(began) > 3*time.Second || len(cuts) > 0 && time.Since(began) > waitTimeout
	}
	for _, n := range l.nodes[:2] {
		marking.Go(func() {
			for m := l.marker(n); !enough() && t.Context().Err() == nil; {
				cut, err := m.Cut(t.Context())
				if err != nil {
					if !errors.Is(err, metadata.ErrNoRestorePoint) {
						t.Error(err)
					}
					t.Log(err)
					time.Sleep(time.Millisecond)
					continue
				}
				mu.Lock()
				cuts = append(cuts, cut)
				mu.Unlock()
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	marking.Wait()
	stop()
	t.Logf("%d restore points, %d pairs, in %v", len(cuts), l.pairs.Load(), time.Since(began))

	shards := map[uint32]*replayedShard{1: newReplayedShard(t), 2: newReplayedShard(t), 3: newReplayedShard(t)}
	var last metadata.Cut
	moved := map[uint32]bool{}
	for _, cut := range sortCuts(cuts) {
		for id, r := range shards {
			if cut.Shards[id].Index < last.Shards[id].Index {
				t.Fatalf("restore point %+v is neither before nor after %+v", cut, last)
			}
			r.advance(t, l.nodes, id, cut.Shards[id])
		}
		last = cut
		read := func(key string) (n int64) {
			owners := 0
			for id, r := range shards {
				if r.e.Keys().Slots().State(keyspace.Slot([]byte(key))) == keyspace.Owned {
					owners++
					n = r.get(t, key)
					moved[id] = true
				}
			}
			if owners != 1 {
				t.Fatalf("%s has %d owners at restore point %+v", key, owners, cut)
			}
			return n
		}
		for i := range pairWriters {
			first, second := pairKeys(i)
			if a, b := read(first), read(second); b > a {
				t.Fatalf("writer %d: the second key is %d, ahead of the first at %d, at restore point %+v", i, b, a, cut)
			}
		}
	}
	if len(moved) < 3 && l.migrations.Load() >= 6 {
		t.Errorf("the keys were in shards %v only", moved)
	}
}

// sortCuts sorts restore points by their index in the log of shard 1.
func sortCuts(cuts []metadata.Cut) []metadata.Cut {
	for i := range cuts {
		for j := i; j > 0 && cuts[j].Shards[1].Index < cuts[j-1].Shards[1].Index; j-- {
			cuts[j], cuts[j-1] = cuts[j-1], cuts[j]
		}
	}
	return cuts
}

// memoryRestorePoints stores named restore points in memory.
type memoryRestorePoints struct {
	mu   sync.Mutex
	list []admin.RestorePoint
}

func (m *memoryRestorePoints) Takes(_ context.Context, name string) error {
	if name == "bad" {
		return errors.New("invalid name")
	}
	return nil
}

func (m *memoryRestorePoints) Keep(_ context.Context, c admin.RestorePoint) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.list = append(m.list, c)
	return nil
}

func (m *memoryRestorePoints) List(context.Context) ([]admin.RestorePoint, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.list, nil
}

// TestAdminAPIStoresOnlyNamedRestorePoints checks that a named restore point is listed afterwards, an unnamed one is only returned,
// and an invalid name is rejected.
func TestAdminAPIStoresOnlyNamedRestorePoints(t *testing.T) {
	inSimulatedTime(t, testAdminAPIStoresOnlyNamedRestorePoints)
}

func testAdminAPIStoresOnlyNamedRestorePoints(t *testing.T, w *testNetwork) {
	l, stop := newPairWorkload(t, w)
	defer stop()
	c := l.nodes[2].admin("secret")
	var made admin.RestorePoint
	if err := c.Call(t.Context(), http.MethodPost, "/v1/marks", admin.MakeRestorePoint{Name: "deploy"}, &made); err != nil || made.Name != "deploy" || len(made.Shards) != 3 || made.Time == 0 {
		t.Errorf("creating a named restore point: %+v, %v", made, err)
	}
	cut, err := c.Cut(t.Context())
	if err != nil || cut.Shards[1].Index <= made.Shards[1].Index {
		t.Errorf("%+v after %+v, %v", cut, made, err)
	}
	var list []admin.RestorePoint
	if err := c.Call(t.Context(), http.MethodGet, "/v1/marks", nil, &list); err != nil || !reflect.DeepEqual(list, []admin.RestorePoint{made}) {
		t.Errorf("want only the named restore point: %+v, %v", list, err)
	}
	if err := c.Call(t.Context(), http.MethodPost, "/v1/marks", admin.MakeRestorePoint{Name: "bad"}, nil); err == nil || !strings.Contains(err.Error(), "invalid name") {
		t.Error(err)
	}
}
