package governor

import "testing"

func TestEventLoops(t *testing.T) {
	for _, c := range []struct {
		name             string
		ioThreads, cpus  int
		maxmemory, files int64
		want             int
	}{
		{"one CPU", 0, 1, 64 << 20, 256, 1},
		{"ordinary machine", 0, 8, 16 << 30, 1 << 20, 8},
		{"large machine", 0, 192, 512 << 30, 1 << 20, 16},
		{"no maxmemory", 0, 192, 0, 1 << 20, 16},
		{"tiny pod on a large host", 0, 192, 64 << 20, 1 << 20, 2},
		{"small pod on a large host", 0, 192, 600 << 20, 1 << 20, 4},
		{"few descriptors", 0, 192, 16 << 30, 1024, 4},
		{"io-threads", 64, 2, 64 << 20, 1024, 64},
	} {
		loops := EventLoops(c.ioThreads, c.cpus, c.maxmemory, c.files)
		if loops != c.want {
			t.Errorf("%s: %d loops, want %d", c.name, loops, c.want)
		}
		if got := LoopShare(1000, loops, c.maxmemory); c.ioThreads == 0 && got != 1000 {
			t.Errorf("%s: a loop gets %d of 1000 bytes, want all", c.name, got)
		}
	}
}

func TestLoopsShareOneBudget(t *testing.T) {
	for loops := 1; loops <= 128; loops++ {
		if total := loops * LoopShare(1<<20, loops, 512<<20); total > 4<<20 || total < 1<<20 {
			t.Errorf("%d loops get %d bytes together, want 1 to 4 MiB", loops, total)
		}
	}
}

func TestFrontsFitIntoNarrowAddresses(t *testing.T) {
	const machine = 8 << 30
	for _, bits := range []int{39, 42} {
		for shards := 1; shards <= 1024; shards++ {
			each := FrontAddressSpace(bits, shards, machine)
			if total := each * 3 / 2 * int64(shards); total > 1<<(bits-1) || shards <= 16 && each < machine {
				t.Fatalf("%d bits: each of %d shards reserves %d bytes, and all %d", bits, shards, each, total)
			}
		}
	}
}
