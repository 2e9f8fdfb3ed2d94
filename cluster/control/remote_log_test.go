package control

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
)

func FuzzCommands(f *testing.F) {
	f.Add(encodeCommands(nil))
	f.Add(encodeCommands([][][]byte{clustertest.Args("LARDER.SLOTS", "STATE", ""), clustertest.Args("x")}))
	f.Add([]byte{255, 255, 255, 255, 255, 255, 255, 255, 255, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		commands, err := decodeCommands(b)
		if err != nil {
			return
		}
		again, err := decodeCommands(encodeCommands(commands))
		if err != nil || len(again) != len(commands) {
			t.Fatal(again, err)
		}
		for i, args := range commands {
			if len(args) != len(again[i]) || !bytes.Equal(bytes.Join(args, []byte{0}), bytes.Join(again[i], []byte{0})) {
				t.Fatalf("%q became %q", args, again[i])
			}
		}
	})
}

// TestDecodeCommandsBoundsAllocation checks that input with a huge count of commands or arguments is rejected without allocating many
// times its size.
func TestDecodeCommandsBoundsAllocation(t *testing.T) {
	const n = 1 << 20
	for _, b := range [][]byte{
		append(binary.AppendUvarint(nil, n), make([]byte, n)...),                     // commands without arguments
		append(binary.AppendUvarint(append([]byte(nil), 1), n), make([]byte, n)...),  // empty arguments
		append(binary.AppendUvarint(nil, n), bytes.Repeat([]byte{0xff, 0x7f}, n)...), // truncated input
		append(binary.AppendUvarint(append([]byte(nil), 1), n), bytes.Repeat([]byte{0xff, 0x7f}, n)...),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := decodeCommands(b)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, errMalformedCommands) || allocated > 8*n {
			t.Errorf("%x…: %d bytes of input allocated %d, %v", b[:8], len(b), allocated, err)
		}
	}
}
