package node

import "testing"

// TestIdleMemoryIsDue: memory goes back once after each time that much was allocated, when little is.
func TestIdleMemoryIsDue(t *testing.T) {
	t.Parallel()
	const mb = 1 << 20
	var m idleMemory
	allocated := int64(0)
	looks := func(held, each int64, n int) (due int) {
		for range n {
			allocated += each
			if m.due(held, allocated) {
				due++
			}
		}
		return due
	}
	for _, c := range []struct {
		what       string
		held, each int64
		n, due     int
	}{
		{"while it is busy", 1000 * mb, 200 * mb, 20, 0},
		{"it has just become idle", 1000 * mb, mb, minIdlePolls - 1, 0},
		{"it stays idle", 1000 * mb, mb, 60, 1},
		{"busy again", 1000 * mb, 600 * mb, 1, 0},
		{"and idle", 1000 * mb, 0, 60, 1},
		{"little is held", minMappedBytes / 2, minMappedBytes, 1, 0},
		{"which is left alone", minMappedBytes / 2, 0, 60, 0},
	} {
		if got := looks(c.held, c.each, c.n); got != c.due {
			t.Errorf("%s: due %d times, want %d", c.what, got, c.due)
		}
	}
}
