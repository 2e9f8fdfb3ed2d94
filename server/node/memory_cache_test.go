package node

import "testing"

func TestUsefulCache(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		name   string
		budget int64
		data   storedData
		want   int64
	}{
		{"pointers that fit", 224 * mb, storedData{mb, 40 * mb, 1000 * mb}, 53 * mb},
		{"pointers that fit in part", 224 * mb, storedData{5 * mb, 200 * mb, 5000 * mb}, 112 * mb},
		{"pointers far beyond memory", 224 * mb, storedData{25 * mb, 1000 * mb, 25000 * mb}, 75 * mb},
		{"inline values", 224 * mb, storedData{2 * mb, 250 * mb, 250 * mb}, 6 * mb},
		{"a billion keys", 16384 * mb, storedData{1000 * mb, 100_000 * mb, 100_000 * mb}, 3000 * mb},
		{"the front keeps its minimum", 12 * mb, storedData{25 * mb, 1000 * mb, 1000 * mb}, 4 * mb},
	} {
		if got := usefulCacheSize(c.budget, c.data); got != c.want {
			t.Errorf("%s: %d MB, want %d", c.name, got/mb, c.want/mb)
		}
	}
}
