package replica

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// newBuiltShard returns a shard whose indexes are complete and durable.
func newBuiltShard(t *testing.T) workload {
	w := workload{newShard(t, 3), 20}
	w.createAll()
	w.populate()
	w.checkAll(0)
	w.must(w.checkpoint())
	return w
}

func TestRestartsNeedNoRebuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBuiltShard(t)
		w.diskFull.Store(true) // a scan would never finish
		for _, restart := range []func(){w.restart, w.crash, w.evictFromMemory, w.crash, w.reload} {
			w.write(20)
			restart()
			w.checkAll(1)
		}
		w.wantRebuilds(0)
	})
}

// Close interrupts a round, and the indexer's select may still choose further work.
func TestRoundAfterCloseRecordsNoProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBuiltShard(t)
		w.replica.Close()
		x := &indexer{Replica: w.replica}
		x.openExisting()
		w.do("HSET", "h:1", "price", "7")
		w.do("DEL", "h:2", "h:3")
		x.step(nil)
		x.step(&flushRequest{ctx: t.Context(), done: make(chan error, 1)})
		x.close()
		w.restart()
		w.checkAll(1)
		w.wantRebuilds(0)
	})
}

// A long script that is abandoned at a shutdown can be stopped at an earlier step after the restart.
func TestIndexesThatReflectAnUnfinishedEntryAreRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBuiltShard(t)
		w.appendEntry(0, toArgs("DEL", "h:1"))
		var longer engine.Batch
		for _, args := range [][][]byte{toArgs("DEL", "h:1"), toArgs("DEL", "h:2", "h:3", "h:4", "j:1"), toArgs("DEL")} {
			longer.AddWrite(command.Lookup(args[0]), 0, args)
		}
		if w.engine.Apply(uint64(len(w.log)), w.term, longer.Seal(engine.Header{Level: engine.FeatureLevel, Clock: w.clock}), nil) == nil {
			t.Fatal("the entry has not failed at its last command")
		}
		synctest.Wait()
		w.restart()
		w.checkAll(1)
		w.wantRebuilds(1)
	})
}

func TestIndexesThatDoNotFitTheLogAreRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBuiltShard(t)
		w.do("DEL", "h:1", "h:2", "j:1")
		w.checkAll(0)
		w.log = w.log[:len(w.log)-1]
		w.restart()
		w.checkAll(1)
		w.wantRebuilds(1)

		// The log has the same length, but its last entry has been replaced in a later term.
		w.must(w.checkpoint())
		w.do("DEL", "h:3", "h:4", "j:3")
		w.checkAll(0)
		w.log, w.term = w.log[:len(w.log)-1], 2
		w.appendEntry(0, toArgs("DEL", "h:5"))
		w.restart()
		w.checkAll(1)
		w.wantRebuilds(2)
	})
}

// TestRewindNeedsNoRebuild returns to the checkpoint as a patch does, with and without a crash during the replay.
func TestRewindNeedsNoRebuild(t *testing.T) {
	for _, crash := range []bool{false, true} {
		inBubble(t, fmt.Sprint("crash ", crash), func(t *testing.T) {
			s := newShard(t, 1)
			w := workload{s, 20}
			w.createAll()
			w.checkAll(0)
			w.must(w.checkpoint())
			w.diskFull.Store(true) // a scan would never finish
			for i := range 10 {
				w.do("HSET", fmt.Sprint("h:", i%4), "price", fmt.Sprint(i))
			}
			w.checkAll(1)
			w.must(w.engine.Rewind())
			next := w.engine.AppliedIndex()
			w.must(w.engine.Apply(next+1, 1, w.log[next], nil))
			synctest.Wait() // the index now has an older value of h:0
			if crash {
				w.restart()
			} else {
				w.replay()
			}
			w.checkAll(1)
		})
	}
}

// TestRewindRebuildsIndexesWithFailures checks that documents get another attempt, because a patch may have restored them.
func TestRewindRebuildsIndexesWithFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBuiltShard(t)
		w.do("HSET", "h:2", "price", "not a number")
		w.checkAll(0)
		w.do("DEL", "h:2")
		w.must(w.checkpoint())
		w.diskFull.Store(true)
		w.must(w.engine.Rewind())
		synctest.Wait()
		if u := w.replica.Usage(); u.Failures != 0 || u.Building == 0 {
			t.Errorf("%d failures are left and %d indexes are being built, want 0 and some", u.Failures, u.Building)
		}
		w.diskFull.Store(false)
		w.checkAll(1)
	})
}

func TestDamagedFilesAreRebuilt(t *testing.T) {
	for _, file := range []string{".sst", "MANIFEST", "marker.manifest"} {
		for _, damage := range []string{"removed", "truncated", "overwritten"} {
			inBubble(t, file+" "+damage, func(t *testing.T) {
				w := newBuiltShard(t)
				w.close()
				names, err := w.disk.List(searchDir)
				w.must(err)
				for _, name := range slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(name, file) }) {
					w.damage(searchDir+"/"+name, damage)
				}
				w.open(w.disk)
				for _, x := range modelIndexes { // a query that finds the damage fails
					_, _, _ = w.search(x.name, Query{Text: "*", Limit: -1}, nil)
					synctest.Wait()
				}
				w.checkAll(2)
			})
		}
	}
}

func TestUnreadableTablesAreRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBuiltShard(t)
		w.blocks = pebble.NewCache(0) // startup would otherwise cache the blocks that the queries read
		defer w.blocks.Unref()
		w.restart()
		synctest.Wait()
		w.setFault(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && strings.HasPrefix(op.Path, searchDir) && w.rebuilds.Load() == 0 {
				return &fs.PathError{Op: "read", Path: op.Path, Err: syscall.EIO}
			}
			return nil
		})
		for _, x := range modelIndexes { // a query that meets the error fails
			_, _, _ = w.search(x.name, Query{Text: "*", Limit: -1}, nil)
			synctest.Wait()
		}
		w.wantRebuilds(1)
		w.checkAll(2)
		w.wantRebuilds(1)
	})
}

func (s *shard) damage(name, how string) {
	if how != "overwritten" {
		s.must(s.disk.Remove(name))
	}
	if how == "removed" {
		return
	}
	f, err := s.disk.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	s.must(err)
	_, err = f.WriteAt([]byte(strings.Repeat("damage", 10)), 20)
	s.must(err)
	s.must(f.Close())
}

func TestWriteErrorsStopNothing(t *testing.T) {
	for name, kinds := range map[string][]errorfs.OpKind{
		"create": {errorfs.OpCreate}, "write": {errorfs.OpFileWrite}, "sync": {errorfs.OpFileSync, errorfs.OpFileSyncData},
	} {
		for _, file := range []string{".sst", ""} {
			inBubble(t, name+file, func(t *testing.T) {
				w := newBuiltShard(t)
				fault := func(op errorfs.Op) error {
					if slices.Contains(kinds, op.Kind) && strings.HasPrefix(op.Path, searchDir) && strings.HasSuffix(op.Path, file) {
						return syscall.ENOSPC
					}
					return nil
				}
				w.setFault(fault)
				w.write(20)
				begun := time.Now()
				if err := w.checkpoint(); err == nil || time.Since(begun) >= flushTimeout {
					t.Fatalf("the flush returned %v after %v, want an early error", err, time.Since(begun))
				}
				w.write(20)
				w.restart()
				w.write(20)
				w.setFault(nil)
				time.Sleep(10 * minRebuildDelay)
				w.checkAll(2)
				w.must(w.checkpoint())
			})
		}
	}
}

// migrate moves slots to another shard, and calls between after each step.
func migrate(from, to *shard, id uint64, ranges []keyspace.SlotRange, between func()) {
	step := func(s *shard, args [][]byte) string {
		got := s.apply(0, args)
		if strings.HasPrefix(got, "-") {
			s.t.Fatalf("%.20q: %s", args, got)
		}
		between()
		return got
	}
	step(to, command.SlotsArgs(command.SlotsBeginImport, id, 1, ranges))
	step(from, command.SlotsArgs(command.SlotsFreeze, id, 1, ranges))
	export := from.engine.SlotExportIn(keyspace.AllDatabases(), ranges)
	head := keyspace.ImportHead{Migration: id, Attempt: 1, Seed: from.engine.Keys().Seed()}
	var parts [][]byte
	for more := true; more; {
		next, notDone, err := export.Next(1 << 20)
		from.must(err)
		parts, more = append(parts, next...), notDone
	}
	export.Close()
	for _, part := range parts {
		head.Entry++
		step(to, command.ImportArgs(head, part))
	}
	step(to, command.SlotsArgs(command.SlotsSeal, id, 1, ranges))
	step(to, command.SlotsArgs(command.SlotsOwn, id, 1, ranges))
	step(from, command.SlotsArgs(command.SlotsDisown, id, 1, ranges))
	for step(from, command.SlotsArgs(command.SlotsDrop, id, 1, ranges)) != "0" {
	}
}

func TestMigrationMovesDocumentsAndDefinitions(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	synctest.Test(t, func(t *testing.T) {
		a, b := newBuiltShard(t), workload{newShard(t, 4), 20}
		b.apply(0, command.SlotsArgs(command.SlotsDisown, 0, 0, []keyspace.SlotRange{{From: 0, To: keyspace.SlotCount - 1}}))
		between := func() {
			for _, w := range []workload{a, b} {
				pick(w.random, w.crash, w.evictFromMemory, func() { w.write(5) })()
				w.checkAll(1)
			}
		}
		migrate(a.shard, b.shard, 1, []keyspace.SlotRange{{From: 100, To: 5000}, {From: 9000, To: keyspace.SlotCount - 1}}, between)
		if got, want := b.replica.Definitions(), a.replica.Definitions(); !slices.Equal(got, want) || b.replica.Usage().Docs == 0 {
			t.Fatalf("the new shard has %+v and the definitions %q, want %q", b.replica.Usage(), got, want)
		}
		a.do(command.DropIndex, "json")
		migrate(b.shard, a.shard, 2, []keyspace.SlotRange{{From: 9000, To: 12000}}, between)
		if got := len(a.replica.Definitions()); got != 2 {
			t.Fatalf("a shard that had slots has %d definitions after an import, want 2", got)
		}
	})
}
