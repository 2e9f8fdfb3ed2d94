package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// TestGrowthEstimateOfStringWrites checks that the estimated memory growth of SETRANGE, SETBIT and BITFIELD counts only bytes that the
// string does not have yet, and not the unwritten zeros of a long string.
func TestGrowthEstimateOfStringWrites(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("SETRANGE", "short", "900000", "x")
	e.do("SETRANGE", "sparse", "90000000", "x")
	long := make([]byte, 3<<20)
	e.do("SET", "dense", string(long))
	r := e.NewReader()
	for _, c := range []struct {
		want int64
		args []string
	}{
		{900_000, []string{"SETRANGE", "new", "900000", "x"}},
		{0, []string{"SETRANGE", "short", "900000", "x"}},
		{0, []string{"SETBIT", "short", "80000", "1"}},
		{0, []string{"SETBIT", "dense", "20000000", "1"}},
		{4 * 16 << 10, []string{"SETBIT", "dense", "80000000", "1"}},
		{4 * 16 << 10, []string{"SETBIT", "sparse", "80000000", "1"}},
		{6 * 16 << 10, []string{"BITFIELD", "new", "SET", "u8", "#90000000", "1"}},
		{0, []string{"BITFIELD", "dense", "SET", "u8", "#300000", "1"}},
	} {
		args := byteArgs(c.args...)
		if got := r.Growth(command.Lookup(args[0]), 0, args); got != c.want {
			t.Errorf("%q: the estimated growth is %d bytes, want %d", c.args, got, c.want)
		}
	}
}
