package engine

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// TestStandbyMatchesSource checks that a standby shard that applies its source's entries reaches the same state, although its own log
// has other indexes, terms and timestamps, some entries arrive twice, and it crashes at random.
func TestStandbyMatchesSource(t *testing.T) {
	for seed := range uint64(3) {
		w := newTwins(t, seed, []int{3000, 60, 800}[seed])
		fs := vfs.NewCrashableMem()
		s := openTest(t, fs)
		r := rand.New(rand.NewPCG(seed, 8))
		var log [][]byte // the standby's
		apply := func(b *Batch) {
			entry := b.Seal(Header{Clock: 1 << 41, Seed: r.Uint64()}) // its clock is ahead of the source's
			log = append(log, entry)
			if err := s.Apply(uint64(len(log)), 9, entry, nil); err != nil {
				t.Fatal(err)
			}
		}
		at := &keyspace.Followed{Cluster: "source"}
		apply(Follow(0, nil, at))
		for range long.Shrink(long.Or(400, 100), 20) / long.RaceFactor {
			var entries []Foreign
			for range r.IntN(10) {
				w.apply()
				entries = append(entries, Foreign{uint64(len(w.log)), 1, w.log[len(w.log)-1]})
			}
			to := &keyspace.Followed{Cluster: "source", Index: uint64(len(w.log)), Term: 1, Clock: w.plain.Clock()}
			for range 1 + r.IntN(2) {
				apply(Follow(at.Index, entries, to))
			}
			at = to
			switch r.IntN(12) {
			case 0:
				apply(&Batch{}) // a restore point
			case 1:
				s.commit()
			case 2:
				s.close()
				fs = fs.CrashClone(vfs.CrashCloneCfg{})
				s = openTest(t, fs)
				for i := s.AppliedIndex(); i < uint64(len(log)); i++ {
					if err := s.Apply(i+1, 9, log[i], nil); err != nil {
						t.Fatal(err)
					}
				}
			}
			if got := s.Keys().Following(); got == nil || *got != *at {
				t.Fatalf("the standby is at %v, want %v", got, at)
			}
			if s.Clock() != w.plain.Clock() {
				t.Fatalf("the standby's clock is %d, the source's %d", s.Clock(), w.plain.Clock())
			}
		}
		apply(Follow(at.Index, nil, nil))
		apply(Follow(at.Index, []Foreign{{1, 1, w.log[0]}}, at)) // from a leader that has been deposed
		got, err := s.Digest()
		want, e := w.plain.Digest()
		if err != nil || e != nil || got != want {
			t.Errorf("seed %d: the standby's digest is %x, the source's %x (%v, %v)", seed, got, want, err, e)
		}
		if s.Keys().Following() != nil || s.Keys().Importing() {
			t.Error("the standby still follows")
		}
		s.close()
		w.plain.close()
		w.troubled.close()
	}
}
