package governor

import (
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
)

const (
	mb        = 1 << 20
	modelTick = 100 * time.Millisecond
)

func write(name string) Write { return Write{Command: command.Lookup([]byte(name))} }

// model is a node with one shard whose disk follows the governor's decisions. As on a real node, writes and deletions
// reach the store only with a checkpoint, and deleted data keeps its space until it is compacted.
type model struct {
	space     Space
	cache     bool
	otherUse  int64 // files of other programs
	freeRate  int64 // garbage that compactions free per tick
	live      int64 // the keys
	dirty     int64 // written since the last checkpoint
	deleted   int64 // deleted since the last checkpoint
	stored    int64 // in the store, including garbage
	garbage   int64 // that the store knows of
	log       Log
	now       time.Duration
	decision  Decision
	reclaimer Reclaimer
	allowance LogAllowance
	debt      float64

	evicted, accepted int64
	refusal, hold     Reason // of the last tick
}

func (m *model) shard() *Shard { return &Shard{Now: m.now, EvictsFromDisk: m.cache} }

func (m *model) free() int64 { return m.space.Size - m.otherUse - m.stored - m.log.Bytes }

func (m *model) plan(nothingToFree bool) {
	m.space.Free, m.space.FreeKnown = m.free(), true
	disk := Disk{Now: m.now, Space: m.space, Usage: Usage{Stores: m.stored, Log: m.log.Bytes}, NothingToFree: nothingToFree,
		ExcessLog: m.reclaimer.ExcessLog, CheckpointLogBytes: 128 * mb, HasEvictingPolicy: m.cache, Evicts: m.cache, OtherShards: 1}
	if m.cache {
		disk.EvictingShards, disk.OtherShards = 1, 0
	}
	m.decision = Plan(m.decision, Observation{disk, FreeSpace{Known: true, Free: m.free(), Stored: m.stored, Log: m.log.Bytes,
		Dirty: m.dirty, BoundFollows: m.cache && m.space.MaxDisk == 0}})
}

func (m *model) checkpoint() {
	m.stored, m.garbage = m.stored+m.dirty, m.garbage+m.deleted
	m.dirty, m.deleted, m.log.Bytes = 0, 0, 0
}

func (m *model) remove(bytes int64) { m.live, m.deleted = m.live-bytes, m.deleted+bytes }

func (m *model) compact() bool {
	freed := min(m.garbage, m.freeRate)
	m.stored, m.garbage = m.stored-freed, m.garbage-freed
	return freed > 0
}

// tick offers writes of the given size, of which the part overwrites replaces keys, and runs the background work.
func (m *model) tick(bytes, overwrites int64) {
	m.now += modelTick
	m.plan(false)
	d := &m.decision
	m.refusal = d.Refuse(m.shard(), write("set"))
	m.hold, _ = d.Hold(m.shard(), Waits{})
	if m.refusal != "" || m.hold != "" {
		bytes, overwrites = 0, 0
	}
	m.remove(min(overwrites, m.live))
	m.live, m.dirty, m.accepted = m.live+bytes, m.dirty+bytes, m.accepted+bytes
	m.log = Log{Bytes: m.log.Bytes + bytes, Written: m.log.Written + bytes}

	if m.cache && d.Bound > 0 {
		size := float64(m.live) + m.allowance.Update(m.now, m.log.Bytes, d.Bound)
		m.debt = EvictionDebt(m.debt, 1, size, float64(bytes), d.Bound)
		victims := max(int64(m.debt), 0)
		m.remove(victims)
		m.debt, m.evicted = m.debt-float64(victims), m.evicted+victims
	}
	if m.log.Bytes > m.space.CheckpointLog(128*mb) || d.CheckpointEarly || d.ShortOfSpace(Reserve{}) {
		m.checkpoint()
	}
	work := d.GarbageWork(Reserve{})
	if work.Recover {
		m.compact()
	}
	if work.MakeRoom {
		m.makeRoom()
	}
}

func (m *model) makeRoom() {
	round := m.reclaimer.Begin(&m.decision, m.now, m.log)
	if !round.SkipsGarbage() && m.compact() {
		return
	}
	checkpoint, nothingToFree := m.reclaimer.Finish(round, &m.decision, m.now, m.log, true)
	if nothingToFree {
		m.plan(true)
	}
	if checkpoint {
		before := m.log
		m.checkpoint()
		m.reclaimer.Checkpointed(round, m.now, before, m.log, true)
	}
}

// run calls tick for the given time, and check after each call.
func (m *model) run(d time.Duration, bytes, overwrites int64, check func()) {
	for range d / modelTick {
		m.tick(bytes, overwrites)
		check()
	}
}

func TestCacheSettlesOnAPlateau(t *testing.T) {
	for _, space := range []Space{{Size: 100_000 * mb, MaxDisk: 256 * mb}, {Size: 100_000 * mb, MaxDisk: 8000 * mb}, {Size: 8000 * mb}} {
		for _, rate := range []int64{mb / 4, 2 * mb} {
			m := &model{space: space, cache: true, freeRate: 8 * mb}
			m.run(2*time.Hour, rate, 0, func() {})
			lowest, highest, bound := m.live, m.live, m.decision.Bound
			m.run(6*time.Hour, rate, 0, func() {
				lowest, highest = min(lowest, m.live), max(highest, m.live)
				if m.refusal != "" || m.hold != "" || m.decision.Charged > diskOvershoot(bound) {
					t.Fatalf("%+v at %d bytes per tick: refusal %q, hold %q, %d of %d bytes used", space, rate, m.refusal, m.hold, m.decision.Charged, bound)
				}
			})
			if lowest < bound*4/5 || highest-lowest > bound/100 {
				t.Errorf("%+v at %d bytes per tick: the data varies from %d to %d, want a steady size above 80 %% of %d", space, rate, lowest, highest, bound)
			}
		}
	}
}

func TestGarbageCausesNoEvictionOrRefusal(t *testing.T) {
	for _, cache := range []bool{true, false} {
		m := &model{space: Space{Size: 100_000 * mb, MaxDisk: 1000 * mb}, cache: cache, freeRate: mb / 2, live: 750 * mb, stored: 750 * mb}
		m.run(time.Hour, mb, mb, func() { // overwrites at twice the speed of compactions
			if m.evicted > 0 || m.refusal != "" {
				t.Fatalf("cache %t, after %v: %d bytes evicted, refusal %q; want neither", cache, m.now, m.evicted, m.refusal)
			}
		})
		if want := int64(time.Hour/modelTick) * m.freeRate * 9 / 10; m.accepted < want {
			t.Errorf("cache %t: %d bytes were accepted, want at least %d", cache, m.accepted, want)
		}
	}
}

func TestLoweredBoundEvictsOnlyTheExcess(t *testing.T) {
	m := &model{space: Space{Size: 100_000 * mb, MaxDisk: 4000 * mb}, cache: true, freeRate: 8 * mb, live: 3000 * mb, stored: 3000 * mb}
	m.tick(0, 0)
	m.space.MaxDisk = 1000 * mb
	m.run(time.Hour, 0, 0, func() {})
	if want := diskTarget(1000 * mb); m.live != want || m.decision.AboveHigh || m.refusal != "" {
		t.Errorf("%d bytes remain in %d, and the refusal is %q; want %d bytes and no refusal", m.live, m.stored, m.refusal, want)
	}
}

func TestDeletingRestoresService(t *testing.T) {
	for _, c := range []struct {
		space    Space
		otherUse int64
		want     Reason
	}{
		{Space{Size: 100_000 * mb, MaxDisk: 1000 * mb}, 0, MaxDisk},
		{Space{Size: 1000 * mb}, 0, DiskFull},
		{Space{Size: 4000 * mb, MaxDisk: 2000 * mb}, 3000 * mb, DiskFull},
	} {
		m := &model{space: c.space, otherUse: c.otherUse, freeRate: 8 * mb}
		for range 3 {
			m.run(time.Hour, mb, 0, func() {
				if m.free() < 0 {
					t.Fatalf("%+v: the file system has overflowed after %v", c, m.now)
				}
			})
			m.run(time.Minute, mb, 0, func() {
				if m.refusal != c.want {
					t.Fatalf("%+v: the refusal of a full node is %q after %v", c, m.refusal, m.now)
				}
			})
			hold, _ := m.decision.Hold(m.shard(), Waits{})
			if refusal := m.decision.Refuse(m.shard(), write("del")); refusal != "" || hold != "" {
				t.Fatalf("%+v: a deletion meets the refusal %q and the hold %q, want neither", c, refusal, hold)
			}
			m.remove(m.live / 4)
			if m.run(10*time.Second, 0, 0, func() {}); m.refusal != "" || m.hold != "" {
				t.Fatalf("%+v: after deletions, writes meet the refusal %q and the hold %q, want neither", c, m.refusal, m.hold)
			}
		}
	}
}
