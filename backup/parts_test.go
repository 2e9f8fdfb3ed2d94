package backup

import "testing"

func TestPartsGrowWithTheShard(t *testing.T) {
	for _, c := range []struct{ number, maxSize, want int }{
		{0, 1000, 1000},
		{partsPerSize - 1, MaxObject, firstPartSize},
		{partsPerSize, MaxObject, 2 * firstPartSize},
		{1 << 20, MaxObject - 1, MaxObject - 1},
	} {
		if got := partLimit(c.number, c.maxSize); got != c.want {
			t.Errorf("part %d of at most %d bytes: got a limit of %d, want %d", c.number, c.maxSize, got, c.want)
		}
	}
}
