package governor

import (
	"testing"
	"time"
)

func TestRefusals(t *testing.T) {
	atBound := Decision{Bound: 1600, Charged: 1590, AboveHigh: true, exhausted: true}
	reserve := Reserve{InUse: true}
	for _, c := range []struct {
		name         string
		decision     Decision
		shard        Shard
		logExhausted bool
		want         [5]Reason // for the commands below
	}{
		{name: "no limit"},
		{"over maxmemory", Decision{}, Shard{OverMemoryLimit: true}, false, [5]Reason{MaxMemory, MaxMemory}},
		{"evicting for maxmemory", Decision{}, Shard{OverMemoryLimit: true, EvictsFromMemory: true}, false, [5]Reason{}},
		{"at maxdisk", atBound, Shard{}, false, [5]Reason{MaxDisk}},
		{"evicting for maxdisk", atBound, Shard{EvictsFromDisk: true}, false, [5]Reason{}},
		{"little free space", Decision{LowOnSpace: true}, Shard{}, false, [5]Reason{DiskFull, DiskFull}},
		{"full followers", Decision{}, Shard{QuorumShort: true}, false, [5]Reason{FollowersDiskFull, FollowersDiskFull}},
		{"on the reserve", Decision{}, Shard{Reserve: reserve, StopWritesOnError: true}, false, [5]Reason{DiskFull, DiskFull, DiskFull}},
		{"the reserve runs out", Decision{}, Shard{Reserve: reserve}, true, [5]Reason{DiskFull, DiskFull, "", DiskFull}},
		{"failing checkpoints", Decision{}, Shard{CheckpointsFail: true, StopWritesOnError: true}, false,
			[5]Reason{CheckpointFailed, CheckpointFailed, CheckpointFailed, CheckpointFailed, CheckpointFailed}},
		{"tolerated failures", Decision{}, Shard{CheckpointsFail: true}, false, [5]Reason{}},
		{"failures fill the memory", Decision{}, Shard{CheckpointsFail: true, FrontOverflows: true}, false,
			[5]Reason{CheckpointFailed, CheckpointFailed, CheckpointFailed}},
	} {
		for i, name := range []string{"set", "blmove", "persist", "del", "flushall"} {
			w := write(name)
			w.LogExhausted = c.logExhausted
			if got := c.decision.Refuse(&c.shard, w); got != c.want[i] {
				t.Errorf("%s: the refusal of %s is %q, want %q", c.name, name, got, c.want[i])
			}
		}
	}
}

func TestWritesWaitAtTheBoundOnlyForALimitedTime(t *testing.T) {
	for _, evicts := range []bool{false, true} {
		var d Decision
		for now := time.Second; now < time.Minute; now += time.Second {
			d = Plan(d, Observation{Disk: Disk{Now: now, Space: Space{MaxDisk: 1000 * mb}, Usage: Usage{Stores: 1100 * mb}}})
			s := &Shard{Now: now, EvictsFromDisk: evicts}
			wantHold, wantRefusal := MaxDisk, Reason("")
			if now > time.Second+maxDiskHold {
				wantHold, wantRefusal = "", MaxDisk
			}
			hold, _ := d.Hold(s, Waits{})
			if refusal := d.Refuse(s, write("set")); hold != wantHold || refusal != wantRefusal {
				t.Fatalf("evicts %t, at %v: hold %q and refusal %q, want %q and %q", evicts, now, hold, refusal, wantHold, wantRefusal)
			}
		}
	}
}

// A node has emptied the shard that it leads, and is above its bound because of the shards that it follows.
func TestEmptiedShardWaitsForEvictionsFromOthers(t *testing.T) {
	for _, c := range []struct {
		name             string
		percent, victims int64
		elapsed          time.Duration
		neverEvicts      bool
		hold, refusal    Reason
	}{
		{name: "slightly above the bound", percent: 104, victims: 80},
		{name: "its policy is noeviction", percent: 104, victims: 80, neverEvicts: true, hold: MaxDisk},
		{name: "far above the bound", percent: 120, victims: 80, hold: MaxDisk},
		{name: "the other leaders evict nothing", percent: 120, victims: 80, elapsed: 2 * maxDiskHold, refusal: MaxDisk},
		{name: "little can be evicted", percent: 104, victims: 1, refusal: MaxDisk},
	} {
		disk := Disk{Now: time.Second, Space: Space{MaxDisk: 100 * mb}, Usage: Usage{Stores: c.percent * mb}, NothingToFree: true,
			HasEvictingPolicy: true, Evicts: true, EvictingShards: 1, OtherShards: 1, Victims: c.victims * mb}
		d := Plan(Decision{}, Observation{Disk: disk})
		disk.Now += c.elapsed
		d = Plan(d, Observation{Disk: disk})
		s := &Shard{Now: disk.Now, MayEvict: !c.neverEvicts}
		hold, _ := d.Hold(s, Waits{})
		if refusal := d.Refuse(s, write("set")); hold != c.hold || refusal != c.refusal || d.Full != (refusal != "") {
			t.Errorf("%s: hold %q, refusal %q, full %t; want hold %q, refusal %q", c.name, hold, refusal, d.Full, c.hold, c.refusal)
		}
	}
}
