package agent

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine/command"
)

// slowLog is a target whose proposals take time, during which clients write.
type slowLog struct {
	shard       *fixtureShard
	inFlight    atomic.Int32
	proposed    atomic.Int32
	importsLeft int // before all further ones fail
}

var errTargetGone = errors.New("the target is gone")

func (l *slowLog) Propose(_ context.Context, commands [][][]byte) ([]control.LogReply, error) {
	l.proposed.Add(1)
	l.inFlight.Add(1)
	defer l.inFlight.Add(-1)
	time.Sleep(time.Millisecond)
	if command.Imports(commands[0]) {
		if l.importsLeft--; l.importsLeft < 0 {
			return nil, errTargetGone
		}
		l.shard.m.writeOnce()
	}
	return l.shard.apply(commands...), nil
}

func TestMigrationReadsWhileAnEntryIsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMigrationFixture(t)
		target, overlaps := &slowLog{shard: m.shards[1], importsLeft: 1}, 0
		run := func() error {
			return NewMigrator(MigratorOptions{
				Metadata: m, Source: m.shards[0], ExportIn: m.shards[0].e.SlotExportIn, Seed: m.shards[0].e.Keys().Seed,
				Target: func(uint32) control.ShardLog { return target }, Part: 120, Entry: 400, Few: 4, ReadAhead: true,
				Pace: func() {
					synctest.Wait()
					overlaps += int(target.inFlight.Load())
				},
			}).Run(t.Context(), m.d.Migrations[0].ID)
		}
		if err := run(); !errors.Is(err, errTargetGone) || target.inFlight.Load() != 0 {
			t.Fatalf("a failed attempt returned %v with %d entries in flight", err, target.inFlight.Load())
		}
		target.importsLeft = 1000
		if err := run(); err != nil || overlaps == 0 {
			t.Fatalf("the migration returned %v, and %d reads have overlapped with an entry", err, overlaps)
		}
		m.check()
	})
}

// A read of cold keys fills several entries. None of them may wait for the driver, which is making the next read.
func TestMigrationSendsAllEntriesOfAReadDuringTheNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMigrationFixture(t)
		target, maxEntries := &slowLog{shard: m.shards[1], importsLeft: 10_000}, 0
		err := NewMigrator(MigratorOptions{
			Metadata: m, Source: m.shards[0], ExportIn: m.shards[0].e.SlotExportIn, Seed: m.shards[0].e.Keys().Seed,
			Target: func(uint32) control.ShardLog { return target }, Part: 20, Entry: 60, Few: 4, ReadAhead: true,
			Pace: func() {
				synctest.Wait()
				before := target.proposed.Load()
				time.Sleep(time.Second)
				maxEntries = max(maxEntries, int(target.proposed.Load()-before))
			},
		}).Run(t.Context(), m.d.Migrations[0].ID)
		if err != nil || maxEntries == 0 {
			t.Fatalf("the migration returned %v, and began %d entries during a read, want some", err, maxEntries)
		}
		m.check()
	})
}
