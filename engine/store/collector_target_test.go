package store

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/long"
)

// With room, the collector copies less. It frees the additional garbage as soon as the room is gone.
func TestRoomSavesCopies(t *testing.T) {
	long.Costly(t, "overwrites two stores five times")
	const keys, size, rounds = 2000, 500, 40
	var copied [2]int64
	for room := range copied {
		s := openWith(t, Options{FS: vfs.NewMem(), Dir: "shard", Logger: quiet(), ValueFileSize: 128 << 10})
		s.SetRoom(float64(room))
		setNoise(t, s, 1, keys, size, nil)
		random := rand.New(rand.NewPCG(1, 2))
		for index := range uint64(rounds) {
			setNoise(t, s, index+2, keys, size, func(int) bool { return random.IntN(8) == 0 })
			awaitCollector(s)
			if m := s.Metrics(); m.ValueBytes > 2*keys*size {
				t.Fatalf("checkpoint %d: %d bytes of value files for %d bytes of values", index, m.ValueBytes, keys*size)
			}
		}
		m := s.Metrics()
		copied[room] = m.CollectedBytes
		t.Logf("room %d: %d bytes copied for %d bytes set; %d bytes of value files", room, m.CollectedBytes, m.CheckpointedBytes, m.ValueBytes)
		s.SetRoom(0)
		awaitCollector(s)
		if m := s.Metrics(); m.ValueBytes > keys*size*8/5 {
			t.Errorf("without room, %d bytes of value files remain for %d bytes of values", m.ValueBytes, keys*size)
		}
		closeStore(t, s)
	}
	if copied[1] > copied[0]*2/3 {
		t.Errorf("the collector has copied %d bytes with room, and %d without", copied[1], copied[0])
	}
}
