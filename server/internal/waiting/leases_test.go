package waiting

import (
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

var began = time.Now()

func monotonic() time.Duration { return time.Since(began) }

// leaseTest is a shard's leases, and clients that ask for a value.
type leaseTest struct {
	*Leases
	t      *testing.T
	tokens uint64
}

func newLeaseTest(t *testing.T) *leaseTest {
	t.Helper()
	e, err := engine.Open(engine.Options{Store: store.Options{Dir: t.TempDir()}, Random: func() uint64 { return 1 }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	x := &leaseTest{t: t}
	x.Leases = NewLeases(e.Keys(), func() uint64 { x.tokens++; return x.tokens << 12 }, monotonic)
	return x
}

func (x *leaseTest) ask(key, owner string, lease time.Duration) (token uint64) {
	token, _, _ = x.Ask(Request{Key: []byte(key), Term: 1, Lease: lease, Owner: owner})
	return token
}

// fill is a batch that stores a value, on its way into the log.
func (x *leaseTest) fill(key string, token uint64) *engine.Batch {
	x.t.Helper()
	args := [][]byte{[]byte("CACHE.FILL"), []byte(key), strconv.AppendUint(nil, token, 10), []byte("60000"), []byte("value")}
	batch := &engine.Batch{}
	desc, args, leased := command.Lookup(args[0]).Leased(args)
	if !leased {
		x.t.Fatal("the command names no lease")
	}
	batch.AddWrite(desc, 0, args)
	x.Judge(batch, 1)
	return batch
}

// TestNobodyBuildsWhatIsBeingStored: whatever ends a lease, who asks while its value is on the way into the log is not told to build.
func TestNobodyBuildsWhatIsBeingStored(t *testing.T) {
	t.Parallel()
	del := [][]byte{[]byte("DEL"), []byte("k")}
	for name, end := range map[string]func(*leaseTest, uint64){
		"a write":          func(x *leaseTest, _ uint64) { x.VoidBy(command.Lookup(del[0]), 0, del, []int{1}); x.WakeVoided() },
		"a touch":          func(x *leaseTest, _ uint64) { x.Touched(0, del[1]) },
		"a flush":          func(x *leaseTest, _ uint64) { x.Flushing(0, nil) },
		"a move of slots":  func(x *leaseTest, _ uint64) { x.Leaving(func(uint16) bool { return true }) },
		"its client's end": func(x *leaseTest, _ uint64) { x.EndOwner("a") },
		"its client":       func(x *leaseTest, token uint64) { x.GiveUp(0, del[1], token) },
		"its time": func(x *leaseTest, _ uint64) {
			b := x.mu.builds[buildKey{0, "k"}]
			b.expiresAt = 0 // long ago
			x.onTimer(b)
			x.onTimer(b)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newLeaseTest(t)
			token := x.ask("k", "a", time.Hour)
			batch := x.fill("k", token)
			end(x, token)
			if x.ask("k", "b", time.Hour) != 0 {
				t.Error("somebody else is to build the value")
			}
			x.Settled(batch)
			if x.ask("k", "b", time.Hour) == 0 {
				t.Error("nobody builds the next one")
			}
		})
	}
}

// TestSlotsTakeTheirLeasesAlone: who builds a value in another slot than those that move goes on.
func TestSlotsTakeTheirLeasesAlone(t *testing.T) {
	t.Parallel()
	x := newLeaseTest(t)
	x.ask("goes", "a", time.Hour)
	x.ask("stays", "a", time.Hour)
	x.Leaving(func(slot uint16) bool { return slot == keyspace.Slot([]byte("goes")) })
	if x.ask("goes", "b", time.Hour) == 0 || x.ask("stays", "b", time.Hour) != 0 {
		t.Error("the wrong lease has ended")
	}
}
