package session

import (
	"maps"
	"math/rand/v2"
	"testing"
)

func TestWritePositionsKeepLatestPerShard(t *testing.T) {
	t.Parallel()
	var x writePositions
	if x.all() != nil {
		t.Errorf("all() = %v without writes, want nil", x.all())
	}
	want := map[uint32]uint64{}
	random := rand.New(rand.NewPCG(1, 2))
	for i := uint64(1); i < 1000; i++ {
		at := logPosition{uint32(1 + random.IntN(5)), i}
		x.record(at)
		want[at.shard] = i
		got := map[uint32]uint64{}
		for _, p := range x.all() {
			got[p.shard] = p.index
		}
		if !maps.Equal(got, want) || len(x.all()) != len(want) {
			t.Fatalf("got %v, want %v", x.all(), want)
		}
	}
}

// WAITAOF waits only for the client's own writes. Under continuous writes, the log is never completely synced.
func TestWaitAOFUnderWrites(t *testing.T) {
	t.Parallel()
	x := &Acknowledgement{Synced: true, Local: true, logged: 500}
	for _, at := range []struct{ synced, want int64 }{{499, 0}, {500, 1}} {
		a := &ackSnapshot{logged: 600, synced: at.synced}
		if local, _, enough := a.count(x); local != at.want || enough != (at.want == 1) {
			t.Errorf("logged up to %d, synced up to %d: got %d, %t, want %d", a.logged, a.synced, local, enough, at.want)
		}
	}
}
