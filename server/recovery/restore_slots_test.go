package recovery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// TestSlotsHaveOneOwner restores to each moment of a migration, and with clocks that differ: every key is there once.
func TestSlotsHaveOneOwner(t *testing.T) {
	type variant struct {
		ahead int64 // of the target's clock, where a step takes 10 ms
		named keyspace.DatabaseSet
	}
	all := []variant{{-35, keyspace.DatabasesOf(0)}, {15, keyspace.DatabasesOf(0)}, {ahead: 0}, {ahead: 15}, {ahead: -35}}
	for _, v := range long.Or(all, all[:1]) {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			l := live(t, backup.OpenFolder(vfs.Default, filepath.Join(t.TempDir(), "place")), 2)
			from, to := l.shards[1], l.shards[2]
			begun := from.clock
			at := func(s *livedShard, args ...[][]byte) {
				begun += 10
				if s.clock = begun; s == to {
					s.clock += v.ahead
				}
				l.do(s, args...)
			}
			var keys []string
			slot := keyspace.Slot([]byte("{a}"))
			other, here := "b", "c" // of the two shards
			if l.md.Shards[0].Slots[0].To < slot {
				from, to = to, from
			}
			for i := range 50 {
				keys = append(keys, fmt.Sprintf("{a}%d", i))
				at(from, words("SET", keys[i], "1"))
			}
			for _, k := range []string{other, here} {
				keys = append(keys, k)
				for i := range l.md.Shards {
					if s := &l.md.Shards[i]; s.Slots[0].From <= keyspace.Slot([]byte(k)) && keyspace.Slot([]byte(k)) <= s.Slots[0].To {
						at(l.shards[s.ID], words("SET", k, "1"))
					}
				}
			}
			l.back()
			first := begun + 20
			moved := []keyspace.SlotRange{{From: slot, To: slot}}
			step := func(s *livedShard, what string) { at(s, command.SlotsArgsIn(v.named, what, 1, 1, moved)) }
			step(to, command.SlotsBeginImport)
			x := from.SlotExportIn(v.named.OrAll(), moved)
			for more, n := true, uint64(0); more; {
				parts, again, err := x.Next(1 << 20)
				must(t, err)
				for _, p := range parts {
					n++
					at(to, command.ImportArgs(keyspace.ImportHead{Migration: 1, Attempt: 1, Entry: n, Seed: livedSeed}, p))
				}
				more = again
			}
			x.Close()
			step(from, command.SlotsFreeze)
			step(to, command.SlotsSeal)
			step(to, command.SlotsOwn)
			step(from, command.SlotsDisown)
			step(from, command.SlotsDrop)
			for shard, s := range l.shards {
				l.archive(shard, 1, uint64(len(s.log)))
			}
			for moment := first; moment <= begun+30; moment += 10 {
				dir := filepath.Join(t.TempDir(), "data")
				must(t, l.restore(dir, backup.Target{At: time.UnixMilli(moment)}))
				found := map[string]int{}
				for shard := range l.shards {
					e := restoredShard(t, dir, shard)
					if slots := e.Keys().Ownership(); slots.Any(keyspace.Frozen) || slots.Any(keyspace.Importing) {
						t.Errorf("%d ms: shard %d has slots on the move", moment-first, shard)
					}
					if owns := e.SlotStateIn(1, slot) == keyspace.Owned; !v.named.IsZero() && owns != (l.shards[shard] == from) {
						t.Errorf("%d ms: the slot of database 1 has moved from or to shard %d", moment-first, shard)
					}
					must(t, e.Keys().Each(func(_ *keyspace.Tx, _ int, key []byte, _ keyspace.Entry) error {
						if e.Keys().Slots().State(keyspace.Slot(key)) == keyspace.Owned {
							found[string(key)]++
						}
						return nil
					}))
				}
				for _, k := range keys {
					if found[k] != 1 {
						t.Errorf("%d ms after the beginning %s is there %d times", moment-first, k, found[k])
					}
				}
			}
		})
	}
}

// TestMarksAreExact restores two shards to the entries that a mark names, whatever their clocks say, or not at all.
func TestMarksAreExact(t *testing.T) {
	ctx := context.Background()
	l := live(t, backup.OpenFolder(vfs.Default, filepath.Join(t.TempDir(), "place")), 2)
	l.back()
	point := &backup.RestorePoint{Name: "before", Time: 1_700_000_000_000, Shards: map[uint32]backup.Position{}}
	want := map[uint32]string{}
	for shard, s := range l.shards {
		s.clock += int64(shard) * 1000
		var key string
		for i := 0; key == "" || s.Keys().Slots().State(keyspace.Slot([]byte(key))) != keyspace.Owned; i++ {
			key = fmt.Sprint("k", i)
		}
		for i := range 20 {
			l.do(s, words("SET", key, fmt.Sprint(i)))
			if i == 10 {
				point.Shards[shard], want[shard] = backup.Position{Index: uint64(len(s.log)), Term: s.term}, digestOf(t, s.Engine)
			}
		}
		l.archive(shard, 1, uint64(len(s.log)))
	}
	location, err := backup.Open(ctx, l.bucket)
	must(t, err)
	must(t, location.PutRestorePoint(ctx, l.md.ClusterID, point))
	dir := filepath.Join(t.TempDir(), "data")
	must(t, l.restore(dir, backup.Target{RestorePoint: "before"}))
	for shard := range l.shards {
		if got := digestOf(t, restoredShard(t, dir, shard)); got != want[shard] {
			t.Errorf("shard %d: the digest is %s instead of %s", shard, got, want[shard])
		}
	}
	point.Name, point.Shards[1] = "lost", backup.Position{Index: point.Shards[1].Index, Term: 1}
	must(t, location.PutRestorePoint(ctx, l.md.ClusterID, point))
	if err := l.restore(filepath.Join(t.TempDir(), "data"), backup.Target{RestorePoint: "lost"}); !errors.Is(err, backup.ErrBranch) {
		t.Errorf("a mark of entries that were lost: %v", err)
	}
}

// TestTimesToLiveGoOn moves deadlines once, whatever interrupts the restore.
func TestTimesToLiveGoOn(t *testing.T) {
	l := live(t, backup.OpenFolder(vfs.Default, filepath.Join(t.TempDir(), "place")), 1)
	s := l.shards[1]
	for i := range 3000 {
		l.do(s, words("SET", fmt.Sprint("k", i), "v", "PXAT", fmt.Sprint(s.clock+int64(i)+1)))
	}
	l.do(s, words("SET", "forever", "v"))
	var fields [][][]byte
	for i := range 2500 { // more than an entry moves
		fields = append(fields, words("HSETEX", "hash", "PXAT", fmt.Sprint(s.clock+int64(i)+1), "FIELDS", "1", fmt.Sprint("f", i), "v"))
	}
	l.do(s, fields...)
	l.do(s, words("HSETEX", "small", "PXAT", fmt.Sprint(s.clock+1500), "FIELDS", "2", "f1499", "v", "f", "v"))
	l.do(s, words("HPERSIST", "small", "FIELDS", "1", "f"))
	l.back()
	s.clock += 1000
	l.do(s, words("SET", "later", "v"))
	l.archive(1, 1, uint64(len(s.log)))
	dir := filepath.Join(t.TempDir(), "data")
	must(t, l.restore(dir, backup.Target{KeepTTL: true, Now: time.UnixMilli(s.clock + 5000)}))
	e := restoredShard(t, dir, 1)
	n, moved := 0, 0
	must(t, e.Keys().Each(func(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		var i int64
		if x.Kind == value.Hash {
			for f := range tx.Hash(db, key).Fields() {
				if _, err := fmt.Sscanf(string(f.Name), "f%d", &i); err != nil {
					i = -1 // it has none
				}
				want := s.clock - 1000 + i + 1
				switch {
				case i < 0:
					want = 0
				case want >= s.clock:
					want, moved = want+5000, moved+1
				}
				if f.Deadline != want {
					t.Fatalf("field %s of %s ends at %d instead of %d", f.Name, key, f.Deadline, want)
				}
			}
		}
		if _, err := fmt.Sscanf(string(key), "k%d", &i); err != nil {
			if x.Expire != 0 {
				t.Errorf("%s got a deadline", key)
			}
			return nil
		}
		want := s.clock - 1000 + i + 1
		if want >= s.clock {
			want, n = want+5000, n+1
		}
		if x.Expire != want {
			t.Fatalf("%s is due at %d instead of %d", key, x.Expire, want)
		}
		return nil
	}))
	if n != 2001 || moved != 1502 {
		t.Errorf("the deadlines of %d keys and %d fields were moved", n, moved)
	}
}
