package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

// putMany writes n keys like e to database 0.
func (h *testKeyspace) putMany(prefix string, n int, e Entry) {
	h.write(func(tx *Tx) {
		for i := range n {
			tx.Put(0, fmt.Append(nil, prefix, i), e)
		}
	})
}

func TestOnlyCollectionsWithoutATTLAreSparedAsJobs(t *testing.T) {
	const n = 200
	for _, location := range []string{"unsaved", "saved", "cold"} {
		for _, byHand := range []bool{false, true} {
			t.Run(fmt.Sprint(location, ", by hand: ", byHand), func(t *testing.T) {
				h := open(t, vfs.NewMem())
				defer h.close()
				h.putMany("job", n, Entry{Kind: value.List, Value: make([]byte, 3000)})
				h.SetRecencyClock(100)
				h.putMany("page", n, Entry{Kind: value.String, Value: make([]byte, 500)})
				h.putMany("result", n, Entry{Kind: value.Hash, Value: make([]byte, 500), Expire: 1 << 50})
				if location != "unsaved" {
					h.checkpoint()
				}
				if location == "cold" {
					h.evictAll()
				}
				jobs, err := h.JobBytes(0, rand.New(rand.NewPCG(1, 2)).Uint64)
				if err != nil || jobs < n*2700 || jobs > n*3400 {
					t.Errorf("JobBytes returns %d, %v; want about %d", jobs, err, n*3000)
				}
				v, rule := newVictims(h), EvictionRule{Prefer: LeastRecent, Samples: 5}
				v.SpareJobs()
				hand, evicted := v.NewHand(), 0
				for round, c := 0, (Choice{}); !c.Exhausted; round++ {
					if byHand {
						c, err = hand.Next(rule, 0.5, 1<<30, 100)
					} else {
						c.Keys, c.Exhausted, err = v.Choose(rule, 1<<30, 100)
					}
					if err != nil || round == 500 {
						t.Fatalf("round %d: %v", round, err)
					}
					for _, k := range c.Keys {
						if strings.HasPrefix(string(k.Key), "job") {
							t.Fatalf("%s was chosen", k.Key)
						}
						h.del(string(k.Key))
						evicted++
					}
				}
				if evicted != 2*n {
					t.Errorf("%d keys were evicted, want %d", evicted, 2*n)
				}
			})
		}
	}
}

func TestMarksOfQueuesMoveWithTheirSlots(t *testing.T) {
	for level, want := range map[uint8]DatabaseSet{movingQueuesLevel - 1: {}, movingQueuesLevel: DatabasesOf(0)} {
		source, target := open(t, vfs.NewMem()), open(t, vfs.NewMem())
		defer source.close()
		defer target.close()
		m := beginMigration(source, target)
		defer m.export.Close()
		for m.sendRange() {
		}
		source.write(func(tx *Tx) {
			tx.SetLevel(level)
			tx.Put(0, []byte("taken"), Entry{Kind: value.String, Value: []byte("job")})
			tx.NoteQueue()
		})
		m.finish()
		target.checkpoint()
		target.reopen()
		if got := target.Queues(); got != want {
			t.Errorf("at level %d, the target has the queues %q, want %q", level, got, want)
		}
	}
}
