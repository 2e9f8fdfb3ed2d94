package governor

import "testing"

func TestCatchUpLogFollowsTheStoresAndTheFreeSpace(t *testing.T) {
	const gb = 1 << 30
	for _, c := range []struct {
		name                       string
		stores, log, free, maxDisk int64
		member, copied             int64
	}{
		{"a large disk", 400, 0, 4000, 0, 50, 800},
		{"a disk that is nearly full", 400, 0, 60, 0, 30, 30},
		{"the same, once the log has grown", 400, 20, 40, 0, 30, 30},
		{"near maxdisk", 280, 0, 4000, 400, 20, 560},
		{"a full cache", 350, 0, 4000, 400, 0, 700},
	} {
		d := Plan(Decision{}, Observation{Disk: Disk{
			Space: Space{MaxDisk: c.maxDisk * gb, Free: c.free * gb, FreeKnown: true},
			Usage: Usage{Stores: c.stores * gb, Log: c.log * gb},
		}})
		if d.MemberLog != c.member*gb || d.CopyLog != c.copied*gb {
			t.Errorf("%s: got %d and %d GiB, want %d and %d", c.name, d.MemberLog/gb, d.CopyLog/gb, c.member, c.copied)
		}
	}
}
