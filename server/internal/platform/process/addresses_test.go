package process

import "testing"

func TestAddressBits(t *testing.T) {
	const program = "00400000-01400000 r-xp 00000000 fe:00 12 /usr/bin/larder\n"
	for maps, want := range map[string]int{
		"":      47,
		program: 47,
		program + "7fe1a00000-7fe1a21000 rw-p 00000000 00:00 0 [stack]\n":     39,
		program + "ffffe1a00000-ffffe1a21000 rw-p 00000000 00:00 0 [stack]\n": 48,
	} {
		if got := addressBitsOf(maps); got != want {
			t.Errorf("%q: %d bits, want %d", maps, got, want)
		}
	}
}
