package backup_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
)

// archiveFixture simulates a cluster that archives its logs and backups. It keeps the true history to compare with.
type archiveFixture struct {
	t        *testing.T
	bucket   *buckettest.Memory
	location *backup.Location
	source   *fakeSource
	now      time.Time
	logs     map[uint32][]fixtureEntry // the true log of each shard, starting at index 1
	archived map[uint32]int            // number of entries already archived or skipped

	featureLevel int // of the next backup
}

type fixtureEntry struct {
	term  uint64
	clock int64
}

const day = 24 * time.Hour

func newArchiveFixture(t *testing.T) *archiveFixture {
	t.Helper()
	p := &archiveFixture{t: t, bucket: &buckettest.Memory{}, source: newIdleSource(t), now: time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC), logs: map[uint32][]fixtureEntry{}, archived: map[uint32]int{}}
	p.featureLevel = 1
	var err error
	if p.location, err = backup.CreateWithoutBackoff(context.Background(), p.bucket); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *archiveFixture) cluster() string { return p.source.md.ClusterID }

func (p *archiveFixture) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// write appends n entries to every shard's log, one minute apart.
func (p *archiveFixture) write(n int, term uint64) {
	for range n {
		p.now = p.now.Add(time.Minute)
		for shard := range p.source.streams {
			p.logs[shard] = append(p.logs[shard], fixtureEntry{term, p.now.UnixMilli()})
		}
	}
}

// archive stores a shard's new entries. If store is false it skips them, which leaves a gap.
func (p *archiveFixture) archive(shard uint32, store bool) {
	p.t.Helper()
	log := p.logs[shard]
	for p.archived[shard] < len(log) {
		from := p.archived[shard]
		to := from + 1
		for to < len(log) && log[to].term == log[from].term {
			to++
		}
		header := backup.LogChunk{Cluster: p.cluster(), Shard: shard, Clock: log[to-1].clock}
		if from > 0 {
			header.Before = log[from-1].term
		}
		var entries []backup.Entry
		for i := from; i < to; i++ {
			entries = append(entries, backup.Entry{Index: uint64(i + 1), Term: log[i].term})
		}
		if store {
			_, err := p.location.PutLog(context.Background(), header, entries)
			p.must(err)
		}
		p.archived[shard] = to
	}
}

// takeBackup stores a fake backup of the current state, and returns its name.
func (p *archiveFixture) takeBackup(random uint64) string {
	p.t.Helper()
	m := &backup.Manifest{
		Format: 1, Release: "test", FeatureLevel: p.featureLevel, Name: fmt.Sprintf("%s-%04x", p.now.Format("20060102T150405Z"), uint16(random)),
		Begun: p.now.UnixMilli(), Ended: p.now.UnixMilli(), Metadata: p.source.md,
	}
	for _, s := range p.source.md.Shards {
		log := p.logs[s.ID]
		last := log[len(log)-1]
		m.Shards = append(m.Shards, backup.Shard{
			ID: s.ID, Index: uint64(len(log)), Term: last.term, Clock: last.clock, Digest: strings.Repeat("0", 32),
			Parts: []backup.Part{{Size: 3, SHA256: strings.Repeat("0", 64)}},
		})
	}
	p.must(backup.PutBackup(context.Background(), p.bucket, m))
	return m.Name
}

func (p *archiveFixture) putRestorePoint(name string) {
	p.t.Helper()
	m := backup.RestorePoint{Name: name, Time: p.now.UnixMilli(), Shards: map[uint32]backup.Position{}}
	for shard, log := range p.logs {
		m.Shards[shard] = backup.Position{Index: uint64(len(log)), Term: log[len(log)-1].term}
	}
	p.must(p.location.PutRestorePoint(context.Background(), p.cluster(), &m))
}

// archiveContents is the backups at the location, and the entries of the true logs that are archived there.
type archiveContents struct {
	backups []*backup.Backup
	entries map[uint32]map[uint64]uint64 // term by shard and index
}

func (p *archiveFixture) contents() (a archiveContents) {
	p.t.Helper()
	var err error
	a.backups, err = p.location.List(context.Background(), p.cluster())
	p.must(err)
	a.entries = map[uint32]map[uint64]uint64{}
	for shard, log := range p.logs {
		a.entries[shard] = map[uint64]uint64{}
		chunks, err := p.location.Log(context.Background(), p.cluster(), shard)
		p.must(err)
		for _, s := range chunks {
			for i := s.First; i <= s.Last; i++ {
				if i <= uint64(len(log)) && log[i-1].term == s.Term {
					a.entries[shard][i] = s.Term
				}
			}
		}
	}
	return a
}

// canRestore reports whether a has a backup and the log needed to restore every shard to its index in ends.
func (p *archiveFixture) canRestore(a *archiveContents, ends map[uint32]uint64) bool {
	return slices.ContainsFunc(a.backups, func(b *backup.Backup) bool {
		if !b.Whole() {
			return false
		}
		for _, s := range b.Manifest.Shards {
			log := p.logs[s.ID]
			if s.Index > ends[s.ID] || log[s.Index-1].term != s.Term {
				return false
			}
			for i := s.Index + 1; i <= ends[s.ID]; i++ {
				if a.entries[s.ID][i] == 0 {
					return false
				}
			}
		}
		return true
	})
}

// indexesAt returns each shard's last index at a point in time.
func (p *archiveFixture) indexesAt(clock int64) map[uint32]uint64 {
	ends := map[uint32]uint64{}
	for shard, log := range p.logs {
		n, _ := slices.BinarySearchFunc(log, clock+1, func(e fixtureEntry, at int64) int { return int(e.clock - at) })
		ends[shard] = uint64(n)
	}
	return ends
}

// TestPruneKeepsEverythingRestorable simulates weeks of backups, restore points, log gaps, damage, power failures and bucket faults.
// Every restore point, and every time within the retention period, that was restorable before a prune must be restorable after it. The
// number of backups must stay bounded.
func TestPruneKeepsEverythingRestorable(t *testing.T) {
	for seed := range uint64(1 + long.Or(5, 1)/long.RaceFactor) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := newArchiveFixture(t)
			random := rand.New(rand.NewPCG(seed, 1))
			chance := func(n int) bool { return random.IntN(n) == 0 }
			term, keep, maxBackups := uint64(1), time.Duration(1+random.IntN(4))*day, 0
			points := map[string]map[uint32]uint64{}
			for step := range 100 {
				p.write(1+random.IntN(20), term)
				p.now = p.now.Add(time.Duration(random.IntN(600)) * time.Minute)
				for shard := range p.source.streams {
					p.archive(shard, !chance(30))
				}
				switch {
				case chance(15): // the power fails, and the last entries are lost
					term += 2
					if chance(2) {
						p.takeBackup(random.Uint64()) // a backup that includes the lost entries
					}
					for shard, log := range p.logs {
						lost := min(len(log)-1, random.IntN(6))
						p.logs[shard] = log[:len(log)-lost]
						p.archived[shard] = min(p.archived[shard], len(log)-lost)
					}
					for name, ends := range points {
						for shard, log := range p.logs {
							if ends[shard] > uint64(len(log)) {
								delete(points, name)
							}
						}
					}
					p.write(5, term)
				case chance(4):
					name := p.takeBackup(random.Uint64())
					if chance(8) {
						p.must(p.bucket.Delete(context.Background(), p.cluster()+"/backups/"+name+"/shard-1/000000.part"))
					}
				case chance(20):
					name := fmt.Sprint("mark-", step)
					p.putRestorePoint(name)
					points[name] = p.indexesAt(p.now.UnixMilli())
				}
				if !chance(3) {
					continue
				}
				before := p.contents()
				if chance(4) {
					at := p.bucket.Count() + random.IntN(30)
					faultCount := []int{3, 1 << 30}[random.IntN(2)] // all attempts of one operation, or all later operations
					p.bucket.Fault = func(n int, _ string) buckettest.Fault {
						if n < at || n-at >= faultCount {
							return buckettest.None
						}
						return buckettest.Fails
					}
				}
				_, err := p.location.Prune(context.Background(), backup.PruneOptions{Cluster: p.cluster(), Keep: keep, Now: p.now})
				if p.bucket.Fault = nil; err != nil && !errors.Is(err, buckettest.ErrFault) {
					t.Fatal(err)
				}
				after := p.contents()
				horizon := p.now.Add(-keep).UnixMilli()
				for _, e := range p.logs[1] {
					if ends := p.indexesAt(e.clock); e.clock >= horizon && p.canRestore(&before, ends) && !p.canRestore(&after, ends) {
						t.Fatalf("step %d: pruning made the time %s unrestorable", step, time.UnixMilli(e.clock).UTC())
					}
				}
				for name, ends := range points {
					if p.canRestore(&before, ends) && !p.canRestore(&after, ends) {
						t.Fatalf("step %d: pruning made %s unrestorable", step, name)
					}
				}
				if len(points) == 0 {
					maxBackups = max(maxBackups, len(after.backups))
				}
			}
			if maxBackups > 40 {
				t.Errorf("%d backups are kept", maxBackups)
			}
		})
	}
}

// TestBackupsInSameSecondAreOrderedByTime checks that the order follows the start time, not the random suffix of the name.
func TestBackupsInSameSecondAreOrderedByTime(t *testing.T) {
	p := newArchiveFixture(t)
	p.write(1, 1)
	p.takeBackup(9)
	p.now = p.now.Add(time.Millisecond)
	later := p.takeBackup(1)
	if list := p.contents().backups; list[len(list)-1].Name != later {
		t.Errorf("the newest is %s, want %s", list[len(list)-1].Name, later)
	}
}

// TestPruneDeletesExpiredObjectsInStages checks how many backups, parts and log chunks each of a sequence of prunes deletes.
func TestPruneDeletesExpiredObjectsInStages(t *testing.T) {
	p := newArchiveFixture(t)
	prune := func(what string, o backup.PruneOptions, backups, parts, log int) {
		t.Helper()
		o.Cluster, o.Now = p.cluster(), p.now
		done, err := p.location.Prune(context.Background(), o)
		p.must(err)
		if len(done.Backups) != backups || len(done.Parts) != parts || done.Log != log {
			t.Errorf("%s: %+v; want %d backups, %d parts, %d log chunks", what, done, backups, parts, log)
		}
	}
	week := backup.PruneOptions{Keep: 7 * day}
	daily := func(days int) (names []string) {
		for range days {
			p.write(1, 1)
			p.archive(1, true)
			p.archive(2, true)
			names = append(names, p.takeBackup(1))
			p.now = p.now.Add(day)
		}
		return names
	}
	prune("an empty location", week, 0, 0, 0)
	daily(7)
	prune("the oldest backup is at the horizon: only the log that it covers is deleted", week, 0, 0, 2)
	names := daily(3)
	prune("kept forever", backup.PruneOptions{}, 0, 0, 0)
	dry := week
	dry.DryRun = true
	prune("dry run", dry, 3, 0, 0)
	prune("older than the base", week, 3, 0, 0)
	p.now = p.now.Add(day - time.Minute)
	prune("parts are kept for a restore in progress", week, 1, 0, 0)
	p.now = p.now.Add(time.Minute)
	prune("the grace period has ended", week, 0, 3, 2*3) // entries 2 to 4 of each shard
	prune("nothing is left to do", week, 0, 0, 0)
	p.write(1, 1)
	p.archive(1, true)
	p.archive(2, true)
	p.putRestorePoint("before-deploy")
	daily(20)
	prune("a restore point keeps its backup, and a day has passed", week, 18, 1, 2)
	p.now = p.now.Add(day)
	prune("the log after the restore point is deleted", week, 1, 18, 2*19) // 6 to 25, except 11
	if left := p.contents().backups; left[0].Name != names[2] || !p.canRestore(new(p.contents()), map[uint32]uint64{1: 11, 2: 11}) {
		t.Errorf("the oldest backup is %s, want %s; or the restore point is lost", left[0].Name, names[2])
	}
	week.RestorePoints = true
	prune("restore points may expire", week, 1, 0, 0)
	p.now = p.now.Add(100 * day)
	prune("the last complete backup stays", week, 5, 2, 4)
	manifest := p.cluster() + "/backups/" + p.contents().backups[len(p.contents().backups)-1].Name + "/manifest.json"
	p.must(p.bucket.Delete(context.Background(), manifest))
	p.now = p.now.Add(day)
	prune("without a complete backup the log stays", week, 0, 6, 0)
	if _, err := p.location.Prune(context.Background(), backup.PruneOptions{Cluster: "abc", Keep: day, Now: p.now}); err == nil {
		t.Error("a prefix of the cluster ID was accepted")
	}
}

// TestPruneSparesRunningRestoreForADay checks that the objects of an expired backup stay readable for a day, however often Prune runs.
// An interrupted restore can resume in that time, but no new one can start.
func TestPruneSparesRunningRestoreForADay(t *testing.T) {
	p := newArchiveFixture(t)
	p.write(3, 1)
	first := p.takeBackup(1)
	p.write(3, 1)
	p.archive(1, true)
	p.archive(2, true)
	ctx, target := context.Background(), p.now
	find := func() *backup.History {
		h, err := p.location.History(ctx, p.cluster(), "")
		p.must(err)
		return h
	}
	plan, err := find().Plan(ctx, backup.Target{At: target})
	p.must(err)
	for range 10 {
		p.now = p.now.Add(day)
		p.write(1, 1)
		p.archive(1, true)
		p.archive(2, true)
		p.takeBackup(1)
	}
	needs := p.bucket.Objects()
	maps.DeleteFunc(needs, func(name string, _ []byte) bool {
		return !strings.Contains(name, first+"/shard") && !slices.ContainsFunc(plan.Shards, func(s backup.ShardPlan) bool {
			return slices.ContainsFunc(s.Log, func(l backup.LogChunk) bool { return l.Name() == name })
		})
	})
	if len(needs) != 4 {
		t.Fatalf("the restore reads %d objects", len(needs))
	}
	begun := p.now
	for _, at := range []time.Duration{0, time.Minute, time.Hour, day - time.Second, day} {
		p.now = begun.Add(at)
		done, err := p.location.Prune(ctx, backup.PruneOptions{Cluster: p.cluster(), Keep: day, Now: p.now})
		p.must(err)
		if at == 0 && !slices.Contains(done.Backups, first) {
			t.Fatalf("%s has not expired: %+v", first, done)
		}
		if err := plan.Backup.Reachable(ctx); (err == nil) != (at < day) {
			t.Errorf("%s after expiry: %v", at, err)
		}
		stored := p.bucket.Objects()
		for name := range needs {
			if _, exists := stored[name]; exists != (at < day) {
				t.Errorf("%s after expiry, %s exists: %t", at, name, exists)
			}
		}
		h := find()
		if again, err := h.Resume(first, plan.Goal); at < day && (err != nil || again.Shards[0].Log[0] != plan.Shards[0].Log[0]) {
			t.Errorf("%s after expiry, the restore cannot resume: %v", at, err)
		}
		if _, err := h.Plan(ctx, backup.Target{Backup: first}); err == nil {
			t.Error("a new restore from the expired backup was allowed")
		}
	}
}
