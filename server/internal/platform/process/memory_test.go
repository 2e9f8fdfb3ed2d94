package process

import "testing"

// Memory is returned once after each busy period, when the allocation rate has dropped.
func TestIdleMemoryIsReturnedTwice(t *testing.T) {
	t.Parallel()
	const mb = 1 << 20
	var m idleMemory
	allocated := int64(0)
	poll := func(mapped, perPoll int64, n int) (due int) {
		for range n {
			allocated += perPoll
			if m.due(mapped, allocated) {
				due++
			}
		}
		return due
	}
	for _, c := range []struct {
		name            string
		mapped, perPoll int64
		n, due          int
	}{
		{"busy", 1000 * mb, 200 * mb, 20, 0},
		{"briefly idle", 1000 * mb, mb, minIdlePolls - 1, 0},
		{"idle", 1000 * mb, mb, repeatPolls, 1},
		{"still idle", 1000 * mb, mb, 60, 1},
		{"busy again", 1000 * mb, 600 * mb, 1, 0},
		{"idle again", 1000 * mb, 0, 60, 2},
		{"busy with a small heap", minMappedBytes / 2, minMappedBytes, 1, 0},
		{"idle with a small heap", minMappedBytes / 2, 0, 60, 0},
	} {
		if got := poll(c.mapped, c.perPoll, c.n); got != c.due {
			t.Errorf("%s: due %d times, want %d", c.name, got, c.due)
		}
	}
}
