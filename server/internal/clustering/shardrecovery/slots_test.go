package shardrecovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/raftfsm"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// moment is the state of a cluster of two shards: its metadata, and the log of each shard.
type moment struct {
	md   metadata.Cluster
	logs [2][][]byte
}

// twoShards runs migrations between two engines, and records each of its moments.
type twoShards struct {
	t *testing.T
	moment
	engines [2]*engine.Engine
	history []moment
}

// startAt returns a cluster in the given state. The caller closes it.
func startAt(t *testing.T, at moment) *twoShards {
	c, quiet := &twoShards{t: t, moment: at}, slog.New(slog.DiscardHandler)
	for i := range c.engines {
		e, err := engine.Open(engine.Options{Store: store.Options{FS: vfs.NewMem(), Dir: "db", Logger: quiet}, Random: func() uint64 { return 1 }, Reserve: 1 << 30, Logger: quiet})
		check(t, err)
		c.engines[i], c.logs[i] = e, slices.Clip(at.logs[i])
		for j, entry := range at.logs[i] {
			check(t, e.Apply(uint64(j+1), 1, entry, nil))
		}
	}
	return c
}

func (c *twoShards) close() {
	for _, e := range c.engines {
		check(c.t, e.Close())
	}
}

// View implements cluster.MigrationDocument.
func (c *twoShards) View() *metadata.View { return metadata.NewView(new(c.md)) }

// Do implements cluster.MigrationDocument.
func (c *twoShards) Do(_ context.Context, o metadata.Op) (*metadata.View, error) {
	next, err := o.Apply(c.md)
	if err != nil {
		return nil, err
	}
	c.md = next
	c.history = append(c.history, c.moment)
	return c.View(), next.Validate()
}

func (c *twoShards) mustDo(o metadata.Op) {
	c.t.Helper()
	_, err := c.Do(c.t.Context(), o)
	check(c.t, err)
}

// directGroup applies the proposals for one of twoShards at once.
type directGroup struct {
	cluster *twoShards
	shard   uint32
}

func (g directGroup) Propose(p *raftfsm.Proposal) {
	c, i := g.cluster, g.shard-1
	entry := p.Batch.Seal(engine.Header{Level: engine.FeatureLevel, Clock: 1000})
	c.logs[i] = append(c.logs[i], slices.Clone(entry))
	err := c.engines[i].Apply(uint64(len(c.logs[i])), 1, entry, p.Batch)
	c.history = append(c.history, c.moment)
	p.Done(p, err)
}

func (c *twoShards) log(shard uint32) control.ShardLog {
	return control.GroupLog{Group: directGroup{c, shard}}
}

// movingKeys are in the slots that migrate, and stayingKey is in another slot of shard 1.
var (
	movingKeys  = []string{"{b}1", "{b}2"} // slot 3300
	movingSlots = []metadata.Range{{From: 3000, To: 3999}}
)

const stayingKey = "{c}" // slot 7365

func (c *twoShards) write(shard uint32, args ...string) {
	var list [][]byte
	for _, a := range args {
		list = append(list, []byte(a))
	}
	b := new(engine.Batch)
	b.AddWrite(command.Lookup(list[0]), 0, list)
	entry := slices.Clone(b.Seal(engine.Header{Level: engine.FeatureLevel, Clock: 1000}))
	c.logs[shard-1] = append(c.logs[shard-1], entry)
	check(c.t, c.engines[shard-1].Apply(uint64(len(c.logs[shard-1])), 1, entry, nil))
}

// finishMigrations drives all migrations to their end. A driver may need a few attempts to overtake those of an alignment.
func (c *twoShards) finishMigrations() (err error) {
	for range 10 {
		if len(c.md.Migrations) == 0 {
			return nil
		}
		m := c.md.Migrations[0]
		source := c.engines[m.From-1]
		err = agent.NewMigrator(agent.MigratorOptions{Metadata: c, Source: c.log(m.From), ExportIn: source.SlotExportIn, Seed: source.Keys().Seed, Target: c.log}).Run(c.t.Context(), m.ID)
	}
	return err
}

// recordMigrations returns the moments of a migration from shard 1 to shard 2, and then those of one back.
func recordMigrations(t *testing.T) []moment {
	self := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "a:1", Peer: "a:2", FeatureLevel: engine.FeatureLevel}
	d, err := metadata.Found(strings.Repeat("c", 40), 1, self, 2, 1)
	check(t, err)
	c := startAt(t, moment{md: d})
	defer c.close()
	for _, s := range d.Shards {
		_, err := c.log(s.ID).Propose(t.Context(), [][][]byte{command.SlotsArgs(command.SlotsDisown, 0, 0, s.Foreign())})
		check(t, err)
		c.mustDo(metadata.SetBorn{Shard: s.ID, Node: self.ID})
	}
	for _, key := range append([]string{stayingKey}, movingKeys...) {
		c.write(1, "SET", key, "value")
	}
	c.history = []moment{c.moment}
	for from := uint32(1); from <= 2; from++ {
		c.mustDo(metadata.MigrateSlots{From: from, To: 3 - from, Slots: movingSlots})
		check(t, c.finishMigrations())
	}
	return c.history
}

// The target is lost while its log is being archived, and returns without the slots.
func TestSourceKeepsItsCopyUntilTheTargetIsArchived(t *testing.T) {
	at := recordMigrations(t)[0]
	c := startAt(t, at)
	c.mustDo(metadata.MigrateSlots{From: 1, To: 2, Slots: movingSlots})
	ctx, loseTarget := context.WithCancel(t.Context())
	requests := 0
	o := agent.MigratorOptions{Metadata: c, Source: c.log(1), ExportIn: c.engines[0].SlotExportIn, Seed: c.engines[0].Keys().Seed, Target: c.log}
	o.Archive = func(context.Context, uint32) (control.ArchiveProgress, error) {
		if requests++; requests == 2 {
			loseTarget()
		}
		return control.ArchiveProgress{Applied: 9, Archived: 8}, nil
	}
	if err := agent.NewMigrator(o).Run(ctx, c.md.Migrations[0].ID); !errors.Is(err, context.Canceled) {
		t.Fatalf("the migration has ended with %v, want it to wait for the archive", err)
	}
	lost := c.moment
	lost.logs[1] = at.logs[1]
	c.close()

	c = startAt(t, lost)
	defer c.close()
	c.recoverShard(2)
	check(t, c.finishMigrations())
	if got := c.engines[1].CountKeysInSlot(0, keyspace.Slot([]byte(movingKeys[0]))); got != int64(len(movingKeys)) {
		t.Errorf("the target has %d of %d keys", got, len(movingKeys))
	}
}

// recoverShard begins and ends the recovery of a shard.
func (c *twoShards) recoverShard(id uint32) {
	op, err := metadata.DecodeOp(fmt.Appendf(nil, `{"op":"recover-shards","args":{"shards":[{"shard":%d,"founder":%q,"recovery":{"source":"survivor"}}]}}`, id, c.md.Nodes[0].ID))
	check(c.t, err)
	c.mustDo(op)
	for range 2 { // the founder may crash before it ends the recovery
		a := alignment{md: new(c.md), shard: c.md.Shard(id), keys: c.engines[id-1].Keys(), log: c.log(id)}
		check(c.t, a.run(c.t.Context()))
	}
	c.mustDo(metadata.EndRecovery{Shard: id, Fence: c.md.Shard(id).Fence})
}

// owners returns the shards that serve a slot.
func (c *twoShards) owners(slot uint16) (ids []uint32) {
	for i, e := range c.engines {
		if e.SlotState(slot) == keyspace.Owned {
			ids = append(ids, uint32(i+1))
		}
	}
	return ids
}

// At any moment of two migrations, either shard returns to any earlier length of its log, or starts empty.
func TestRecoveryAtEveryStepOfMigrations(t *testing.T) {
	history, cases := recordMigrations(t), 0
	for now, at := range history {
		for i, log := range at.logs {
			for length := range len(log) + 1 {
				isUnendowed := length > 0 && length < len(history[0].logs[i])
				if cases++; isUnendowed || cases%long.Or(1, long.Shrink(7, 23)) != 0 {
					continue
				}
				t.Run(fmt.Sprintf("moment %d, shard %d, %d of %d entries", now, i+1, length, len(log)), func(t *testing.T) {
					rolledBack := at
					rolledBack.logs[i] = log[:length]
					testRecovery(t, rolledBack, uint32(i+1), length == len(log))
				})
			}
		}
	}
}

// testRecovery recovers a shard, and finishes the migrations. isComplete reports whether the shard has lost no entry.
func testRecovery(t *testing.T, at moment, shard uint32, isComplete bool) {
	c, slot := startAt(t, at), keyspace.Slot([]byte(movingKeys[0]))
	defer c.close()
	otherHasKeys := slices.ContainsFunc(at.md.Shard(3-shard).Slots, func(r metadata.Range) bool { return r.From <= slot && slot <= r.To })
	for _, m := range at.md.Migrations { // a source keeps its copy after the handover
		otherHasKeys = otherHasKeys || m.To == shard && c.engines[m.From-1].CountKeysInSlot(0, slot) > 0
	}
	c.recoverShard(shard)
	if owners := c.owners(slot); len(owners) > 1 {
		t.Fatalf("both shards serve slot %d", slot)
	}
	check(t, c.finishMigrations())

	for _, s := range c.md.Shards {
		keys := c.engines[s.ID-1].Keys()
		if got := keys.SlotsOf(0).Ranges(keyspace.Owned, 0); !slices.Equal(got, s.Slots) || keys.Ownership().Any(keyspace.Frozen) || keys.Ownership().Any(keyspace.Importing) {
			t.Fatalf("shard %d owns %v, or is still migrating; want %v", s.ID, got, s.Slots)
		}
		if keys.HasForeignKeys() {
			t.Errorf("shard %d has keys in foreign slots", s.ID)
		}
	}
	if got := c.engines[c.owners(slot)[0]-1].CountKeysInSlot(0, slot); got != int64(len(movingKeys)) && (isComplete || otherHasKeys || got != 0) {
		t.Errorf("%d of %d migrating keys are left", got, len(movingKeys))
	}
	if got := c.engines[0].CountKeysInSlot(0, keyspace.Slot([]byte(stayingKey))); got != 1 && len(at.logs[0]) > 0 {
		t.Error("the key that does not migrate is lost")
	}
}
