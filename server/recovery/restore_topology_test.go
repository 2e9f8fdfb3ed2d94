package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
)

// reshardedCluster is a cluster whose shards change after its first backup. All of its clocks agree.
type reshardedCluster struct {
	*lived
	location *backup.Location
}

// reshardedKeys are the keys of a reshardedCluster. The first two share the slot that migrates.
var reshardedKeys = []string{"{a}1", "{a}2", "b"}

func newReshardedCluster(t *testing.T) *reshardedCluster {
	c := &reshardedCluster{lived: live(t, buckettest.Of(map[string][]byte{}), 1)} // files would be dated by the real clock
	for _, key := range reshardedKeys {
		c.write(1, words("SET", key, "1"))
	}
	c.back()
	var err error
	c.location, err = backup.Open(context.Background(), c.bucket)
	must(t, err)
	return c
}

// write logs a command ten seconds after the previous one.
func (c *reshardedCluster) write(shard uint32, args [][]byte) {
	c.now += 10_000
	c.shards[shard].clock = c.now
	c.do(c.shards[shard], args)
}

func (c *reshardedCluster) apply(op metadata.Op) {
	var err error
	c.md, err = op.Apply(c.md)
	must(c.t, err)
}

func (c *reshardedCluster) addShard() {
	c.apply(metadata.AddShards{Count: 1})
	id := c.md.LastShard
	c.shards[id] = &livedShard{Engine: openLived(c.t, vfs.NewMem(), "db"), term: 1}
	c.elect(c.shards[id])
	c.write(id, command.SlotsArgs(command.SlotsDisown, 0, 0, c.md.Shard(id).Foreign()))
}

func (c *reshardedCluster) removeShard(id uint32) {
	c.apply(metadata.RemoveShard{Shard: id})
	delete(c.shards, id)
}

// migrate logs all steps of a migration of one slot. It leaves the metadata alone, which a restore does not have either.
func (c *reshardedCluster) migrate(id uint64, from, to uint32) {
	slot := keyspace.Slot([]byte("{a}"))
	slots := []keyspace.SlotRange{{From: slot, To: slot}}
	step := func(shard uint32, name string) { c.write(shard, command.SlotsArgs(name, id, 1, slots)) }
	step(to, command.SlotsBeginImport)
	x := c.shards[from].SlotExportIn(keyspace.AllDatabases(), slots)
	defer x.Close()
	parts, _, err := x.Next(1 << 20)
	must(c.t, err)
	c.write(to, command.ImportArgs(keyspace.ImportHead{Migration: id, Attempt: 1, Entry: 1, Seed: livedSeed}, parts[0]))
	step(from, command.SlotsFreeze)
	step(to, command.SlotsSeal)
	step(to, command.SlotsOwn)
	step(from, command.SlotsDisown)
	step(from, command.SlotsDrop)
}

func (c *reshardedCluster) archiveAll() {
	for id, s := range c.shards {
		c.archive(id, 1, uint64(len(s.log)))
	}
}

// restorePoint archives all logs, and stores a complete and a named restore point.
func (c *reshardedCluster) restorePoint(name string) {
	c.archiveAll()
	c.now++
	m := backup.RestorePoint{Name: name, Time: c.now, Shards: map[uint32]backup.Position{}}
	for id, s := range c.shards {
		m.Shards[id] = backup.Position{Index: uint64(len(s.log)), Term: s.term}
	}
	must(c.t, c.location.PutRestorePoint(context.Background(), c.md.ClusterID, &m))
	must(c.t, c.location.PutComplete(context.Background(), c.md.ClusterID, m))
}

func (c *reshardedCluster) plan(target backup.Target) (*backup.Plan, error) {
	h, err := c.location.Catalog(context.Background(), "", "")
	must(c.t, err)
	return h.Plan(context.Background(), target)
}

// checkRestore restores a target, checks that each key is stored once and in its owner, and returns the shards.
func (c *reshardedCluster) checkRestore(t *testing.T, target backup.Target) []uint32 {
	p, err := c.plan(target)
	must(t, err)
	dir := filepath.Join(t.TempDir(), "data")
	must(t, restoreFrom(t, c.bucket, dir, target))
	var keys []string
	shards := slices.Sorted(maps.Keys(p.Goal.Cuts))
	for _, id := range shards {
		e := restoredShard(t, dir, id)
		if e.Keys().HasForeignKeys() {
			t.Errorf("shard %d has keys of slots that it does not own", id)
		}
		must(t, e.Keys().Each(func(_ *keyspace.Tx, _ int, key []byte, _ keyspace.Entry) error {
			keys = append(keys, string(key))
			return nil
		}))
	}
	if slices.Sort(keys); !slices.Equal(keys, slices.Sorted(slices.Values(reshardedKeys))) {
		t.Errorf("the restored keys are %q, want %q", keys, reshardedKeys)
	}
	return shards
}

func TestRestoreFollowsTheTopology(t *testing.T) {
	c := newReshardedCluster(t)
	first := c.now
	c.addShard()
	c.migrate(1, 1, 2)
	c.restorePoint("two")
	c.addShard()
	c.migrate(2, 2, 3)
	c.archiveAll()
	c.removeShard(2)
	c.restorePoint("replaced")
	c.migrate(3, 3, 1)
	c.removeShard(3) // before it has archived its part of the migration
	c.restorePoint("one")
	for _, test := range []struct {
		target backup.Target
		want   []uint32
	}{
		{backup.Target{}, []uint32{1}},
		{backup.Target{RestorePoint: "two"}, []uint32{1, 2}},
		{backup.Target{RestorePoint: "replaced"}, []uint32{1, 3}},
		{backup.Target{At: time.UnixMilli(first)}, []uint32{1}},
		{backup.Target{Index: 3}, []uint32{1}},
	} {
		t.Run(test.target.String(), func(t *testing.T) {
			if got := c.checkRestore(t, test.target); !slices.Equal(got, test.want) {
				t.Errorf("the restored shards are %v, want %v", got, test.want)
			}
		})
	}
	for at := first + 10_000; at < c.now+10_000; at += long.Or[int64](10_000, 60_000) {
		t.Run(fmt.Sprint(at-first), func(t *testing.T) { c.checkRestore(t, backup.Target{At: time.UnixMilli(min(at, c.now))}) })
	}
	if _, err := c.plan(backup.Target{At: time.UnixMilli(c.now + 1)}); !errors.Is(err, backup.ErrIncomplete) {
		t.Errorf("a plan for a time after the stored history returned %v, want ErrIncomplete", err)
	}
	if _, err := c.plan(backup.Target{Index: 6}); !errors.Is(err, backup.ErrNoMoment) {
		t.Errorf("a plan for an entry after the first migration returned %v, want ErrNoMoment", err)
	}
}

// TestRestoreOfPartlyArchivedHandover loses the cluster at every stage of archiving a migration.
func TestRestoreOfPartlyArchivedHandover(t *testing.T) {
	for _, source := range long.Or([]uint64{3, 4, 5, 6}, []uint64{3, 6}) {
		for _, target := range long.Or([]uint64{0, 1, 2, 3, 4, 5, 6}, []uint64{0, 6}) {
			t.Run(fmt.Sprint(source, target), func(t *testing.T) {
				c := newReshardedCluster(t)
				c.addShard()
				c.migrate(1, 1, 2)
				c.archive(1, 1, source)
				c.archive(2, 1, target)
				c.checkRestore(t, backup.Target{})
			})
		}
	}
}

func TestAddedShardWithoutTheStartOfItsLog(t *testing.T) {
	ctx := context.Background()
	c := newReshardedCluster(t)
	c.addShard()
	c.migrate(1, 1, 2)
	c.archive(1, 1, 6)
	c.archive(2, 4, 6)
	m := backup.RestorePoint{Time: c.now, Shards: map[uint32]backup.Position{1: {Index: 6, Term: 2}, 2: {Index: 6, Term: 2}}}
	must(t, c.location.PutComplete(ctx, c.md.ClusterID, m))
	_, err := c.plan(backup.Target{})
	if !errors.Is(err, backup.ErrIncomplete) {
		t.Fatalf("a plan for the newest state returned %v, want ErrIncomplete", err)
	}
	var older backup.Target
	must(t, older.ParseTime(strings.Split(err.Error(), `"`)[1]))
	c.checkRestore(t, older)
	if _, err := c.plan(backup.Target{At: time.UnixMilli(c.now + 10_000)}); !errors.Is(err, backup.ErrNoMoment) {
		t.Errorf("a plan for a time after the gap returned %v, want ErrNoMoment", err)
	}
	h, err := c.location.History(ctx, "", "")
	must(t, err)
	if holes := h.Holes(); len(holes) != 1 || holes[0].Shard != 2 || h.Needs()[2] != 3 {
		t.Errorf("the holes are %+v and the needed indexes %v, want a hole before entry 4 of shard 2", holes, h.Needs())
	}
}

func TestProofAndPruningFollowTheTopology(t *testing.T) {
	ctx := context.Background()
	c := newReshardedCluster(t)
	c.addShard()
	c.addShard()
	c.migrate(1, 1, 2)
	c.migrate(2, 2, 1)
	c.archiveAll()
	c.back()
	h, err := c.location.History(ctx, "", "")
	must(t, err)
	must(t, Prove(ctx, t.TempDir(), h, slog.New(slog.DiscardHandler), func(uint32, uint64) {}))

	c.removeShard(3)
	c.write(1, words("SET", "b", "2"))
	c.restorePoint("kept")
	c.write(1, words("SET", "b", "3"))
	c.archiveAll()
	c.back()
	for _, days := range []int{10, 20} {
		_, err := c.location.Prune(ctx, backup.PruneOptions{Cluster: c.md.ClusterID, Keep: time.Hour, Now: time.UnixMilli(c.now).AddDate(0, 0, days)})
		must(t, err)
	}
	c.checkRestore(t, backup.Target{RestorePoint: "kept"})
}
