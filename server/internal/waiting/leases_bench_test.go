package waiting

import (
	"fmt"
	"testing"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/store"
)

func BenchmarkNamed(b *testing.B) {
	e, err := engine.Open(engine.Options{Store: store.Options{Dir: b.TempDir()}, Random: func() uint64 { return 1 }})
	if err != nil {
		b.Fatal(err)
	}
	defer e.Close()
	r := NewLeases(e.Keys(), func() uint64 { return 5 }, monotonic)
	for i := range 1000 {
		r.Ask(Request{Key: fmt.Append(nil, "built:", i), Term: 1, Lease: time.Hour, Owner: 1})
	}
	desc := command.Lookup([]byte("SET"))
	keys := make([][][]byte, 4096)
	for i := range keys {
		keys[i] = [][]byte{[]byte("SET"), fmt.Appendf(nil, "key:%012d", i*7), []byte("v")}
	}
	b.Run("named", func(b *testing.B) {
		for i := range b.N {
			r.VoidBy(desc, 0, keys[i%4096], []int{1})
		}
	})
	b.Run("touched", func(b *testing.B) {
		for i := range b.N {
			r.Touched(0, keys[i%4096][1])
		}
	})
}
