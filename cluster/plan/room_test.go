package plan

import "testing"

// On a small disk, the log may take a quarter of maxdisk, which is more than a quarter of the capacity.
func TestRoomLeavesSpaceForTheWholeLog(t *testing.T) {
	n := &NodeSizes{Capacity: Size{Disk: 84 << 20}, Log: 25 << 20}
	for _, h := range []headroom{ForRepair, ForRunning, ForChoice} {
		if got, want := (&room{largeLog: n.Log}).Usable(n, h).Disk, n.Capacity.Disk-n.Log; got > want {
			t.Errorf("with headroom %d, %d bytes are usable, want at most %d", h, got, want)
		}
	}
}
