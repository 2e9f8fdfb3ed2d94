package governor

import "testing"

func TestFairPart(t *testing.T) {
	for _, c := range []struct {
		name   string
		shard  Size
		others []Size
		want   int64
	}{
		{"an empty shard leaves all room", Size{}, []Size{{}}, 1200},
		{"a small shard keeps its data", Size{}, []Size{{100, 0, 0}}, 1100},
		{"large shards get equal parts", Size{}, []Size{{5000, 0, 0}, {900, 0, 0}}, 400},
		{"small and large shards", Size{}, []Size{{900, 0, 0}, {200, 0, 0}}, 500},
		{"its own feed", Size{700, 600, 0}, []Size{{900, 0, 0}}, 900},
		{"another shard's feed", Size{}, []Size{{1000, 600, 0}}, 300},
		{"feeds fill the node", Size{700, 600, 0}, []Size{{700, 600, 0}}, 675},
		{"a few jobs", Size{700, 0, 80}, []Size{{900, 0, 160}}, 600},
		{"its own jobs", Size{800, 0, 800}, []Size{{900, 0, 0}}, 900},
		{"another shard's jobs", Size{900, 0, 0}, []Size{{800, 0, 800}}, 400},
		{"jobs fill the node", Size{1600, 0, 1600}, []Size{{900, 0, 0}}, 1050},
	} {
		if got := (Neighbor{Others: c.others}).fairPart(1200, c.shard); got != c.want {
			t.Errorf("%s: %d of 1200, want %d", c.name, got, c.want)
		}
	}
}

func TestCeilingWithUnequalLimits(t *testing.T) {
	for _, c := range []struct{ own, neighbor, want int64 }{
		{64 * mb, 64 * mb, 27 * mb},
		{64 * mb, mb, 27 * mb},
		{64 * mb, 128 * mb, 54 * mb},
		{64 * mb, 0, 0},
		{0, 64 * mb, 0},
	} {
		var got Ceiling
		got.FitDisk(Size{Total: 40 * mb}, c.own, Neighbor{Limit: c.neighbor, Others: []Size{{Total: 100 * mb}}})
		if want := (Ceiling{Disk: c.want, DiskMax: c.want / 27 * 29, DiskFull: c.want == 27*mb}); got != want {
			t.Errorf("limits of %d and %d MB: %+v, want %+v", c.own/mb, c.neighbor/mb, got, want)
		}
	}
}

// A node leads an empty shard, and follows full ones whose leaders have no other shard. All of them grow.
func TestFollowedShardsLeaveMemoryForTheLedShard(t *testing.T) {
	for _, limit := range []int64{8 * mb, 254 * mb, 16384 * mb} {
		for shards := int64(2); shards <= 8; shards++ {
			used := make([]int64, shards)
			for range 2000 {
				for i := 1; i < len(used); i++ {
					n := Neighbor{Limit: limit}
					for other, size := range used {
						if other != i {
							n.Others = append(n.Others, Size{Total: size})
						}
					}
					var c Ceiling
					c.FitMemory(Size{Total: used[i]}, limit, n)
					used[i] = c.LimitMemory(InMemoryLimits(limit)).Low
				}
				used[0] = InMemoryLimits(Shares(limit, used)[0]).Low
			}
			var total int64
			for _, size := range used {
				if total += size; size < limit/shards*3/4 || total > limit {
					t.Fatalf("under a limit of %d, the shards have %v", limit, used)
				}
			}
		}
	}
}

func TestCeilingEvictsNothingFromIdleFullCache(t *testing.T) {
	const bound = 64 << 20
	size := diskTarget(bound) / 2 // two equal shards fill the neighbor
	var c Ceiling
	c.FitDisk(Size{Total: size}, bound, Neighbor{Limit: bound, Others: []Size{{Total: size}}})
	for _, step := range []struct{ debt, size, added, want int64 }{
		{0, size, 0, 0},
		{0, size, 1000, 2000},
		{500, size, 1000, 2500},
		{0, c.Disk + 100, 1000, 100},
		{0, c.DiskMax + 100, 0, 100},
	} {
		if got, _ := c.DiskDebt(float64(step.debt), float64(step.size), float64(step.added)); got != float64(step.want) {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}

// A move or a new leader subjects a shard to the ceiling of a node that has led it, and that has evicted nothing.
func TestNeighborWithRoomDoesNotLowerTheWatermarks(t *testing.T) {
	for _, limit := range []int64{2 * mb, 254 * mb, 16384 * mb} {
		for _, eighths := range []int64{2, 4, 6} {
			split := func(total int64) []int64 { return []int64{total / 8 * eighths, total - total/8*eighths} }
			evicts := func(used []int64) bool {
				shares := Shares(limit, used)
				return used[0] > InMemoryLimits(shares[0]).Low || used[1] > InMemoryLimits(shares[1]).Low
			}
			total := limit
			for evicts(split(total)) {
				total -= limit / 1024
			}
			memory, disk := split(total), split(diskLow(limit))
			var c Ceiling
			c.FitMemory(Size{Total: memory[0]}, limit, Neighbor{Limit: limit, Others: []Size{{Total: memory[1]}}, HasRoom: true})
			c.FitDisk(Size{Total: disk[0]}, limit, Neighbor{Limit: limit, Others: []Size{{Total: disk[1]}}, HasRoom: true})
			if low := c.LimitMemory(InMemoryLimits(limit)).Low; low < memory[0] || c.Disk < disk[0] {
				t.Errorf("under a limit of %d, shards of %v in memory and %v on disk get the ceilings %d and %d", limit, memory, disk, low, c.Disk)
			}
		}
	}
}
