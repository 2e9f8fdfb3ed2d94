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
	"github.com/larder-db/larder/backup/buckettest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/race"
)

// past is a cluster of one or two shards whose log and backups are at a place, and what truly happened.
type past struct {
	t      *testing.T
	bucket *buckettest.Memory
	place  *backup.Place
	source *source
	now    time.Time
	logs   map[uint32][]event // what holds, by index from 1 on
	kept   map[uint32]int     // entries of it that were given to the place
}

type event struct {
	term  uint64
	clock int64
}

const day = 24 * time.Hour

func newPast(t *testing.T) *past {
	t.Helper()
	p := &past{t: t, bucket: &buckettest.Memory{}, source: stillSource(t), now: time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC), logs: map[uint32][]event{}, kept: map[uint32]int{}}
	var err error
	if p.place, err = backup.CreateAtOnce(context.Background(), p.bucket); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *past) cluster() string { return p.source.document.ClusterID }

func (p *past) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// write appends entries to the logs of all shards, each a minute after the one before.
func (p *past) write(n int, term uint64) {
	for range n {
		p.now = p.now.Add(time.Minute)
		for shard := range p.source.streams {
			p.logs[shard] = append(p.logs[shard], event{term, p.now.UnixMilli()})
		}
	}
}

// archive stores what is new of a shard's log, or leaves it out for good.
func (p *past) archive(shard uint32, store bool) {
	p.t.Helper()
	log := p.logs[shard]
	for p.kept[shard] < len(log) {
		from := p.kept[shard]
		to := from + 1
		for to < len(log) && log[to].term == log[from].term {
			to++
		}
		about := backup.Stretch{Cluster: p.cluster(), Shard: shard, Clock: log[to-1].clock}
		if from > 0 {
			about.Before = log[from-1].term
		}
		var entries []backup.Entry
		for i := from; i < to; i++ {
			entries = append(entries, backup.Entry{Index: uint64(i + 1), Term: log[i].term})
		}
		if store {
			_, err := p.place.PutLog(context.Background(), about, entries)
			p.must(err)
		}
		p.kept[shard] = to
	}
}

// take has a backup of the state now.
func (p *past) take(random uint64) string {
	p.t.Helper()
	m := &backup.Manifest{
		Format: 1, Release: "test", FeatureLevel: 1, Name: fmt.Sprintf("%s-%04x", p.now.Format("20060102T150405Z"), uint16(random)),
		Begun: p.now.UnixMilli(), Ended: p.now.UnixMilli(), Document: p.source.document,
	}
	for _, s := range p.source.document.Shards {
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

func (p *past) mark(name string) {
	p.t.Helper()
	m := backup.Mark{Name: name, Time: p.now.UnixMilli(), Shards: map[uint32]backup.Position{}}
	for shard, log := range p.logs {
		m.Shards[shard] = backup.Position{Index: uint64(len(log)), Term: log[len(log)-1].term}
	}
	p.must(p.place.PutMark(context.Background(), p.cluster(), &m))
}

// atPlace is what the place has of the truth.
type atPlace struct {
	backups []*backup.Backup
	entries map[uint32]map[uint64]uint64 // shard, index: term
}

func (p *past) look() (a atPlace) {
	p.t.Helper()
	var err error
	a.backups, err = p.place.List(context.Background(), p.cluster())
	p.must(err)
	a.entries = map[uint32]map[uint64]uint64{}
	for shard, log := range p.logs {
		a.entries[shard] = map[uint64]uint64{}
		stretches, err := p.place.Log(context.Background(), p.cluster(), shard)
		p.must(err)
		for _, s := range stretches {
			for i := s.First; i <= s.Last; i++ {
				if i <= uint64(len(log)) && log[i-1].term == s.Term {
					a.entries[shard][i] = s.Term
				}
			}
		}
	}
	return a
}

// has says whether the state can be restored in which each shard has so many entries.
func (p *past) has(a *atPlace, ends map[uint32]uint64) bool {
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

// at is how many entries each shard had at a moment.
func (p *past) at(clock int64) map[uint32]uint64 {
	ends := map[uint32]uint64{}
	for shard, log := range p.logs {
		n, _ := slices.BinarySearchFunc(log, clock+1, func(e event, at int64) int { return int(e.clock - at) })
		ends[shard] = uint64(n)
	}
	return ends
}

// TestPruneKeepsWhatIsNeeded lets a cluster live for some weeks, with backups, marks, holes in the log, damage, entries that are
// lost with the power, and a bucket with faults. Whatever is pruned, and when: each moment since the horizon and each mark that
// could be restored can still be. And what is kept does not grow.
func TestPruneKeepsWhatIsNeeded(t *testing.T) {
	for seed := range uint64(1 + long.Or(5, 1)/race.Factor) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := newPast(t)
			random := rand.New(rand.NewPCG(seed, 1))
			chance := func(n int) bool { return random.IntN(n) == 0 }
			term, keep, most := uint64(1), time.Duration(1+random.IntN(4))*day, 0
			marks := map[string]map[uint32]uint64{}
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
						p.take(random.Uint64()) // of what is lost
					}
					for shard, log := range p.logs {
						lost := min(len(log)-1, random.IntN(6))
						p.logs[shard] = log[:len(log)-lost]
						p.kept[shard] = min(p.kept[shard], len(log)-lost)
					}
					for name, ends := range marks {
						for shard, log := range p.logs {
							if ends[shard] > uint64(len(log)) {
								delete(marks, name)
							}
						}
					}
					p.write(5, term)
				case chance(4):
					name := p.take(random.Uint64())
					if chance(8) {
						p.must(p.bucket.Delete(context.Background(), p.cluster()+"/backups/"+name+"/shard-1/000000.part"))
					}
				case chance(20):
					name := fmt.Sprint("mark-", step)
					p.mark(name)
					marks[name] = p.at(p.now.UnixMilli())
				}
				if !chance(3) {
					continue
				}
				before := p.look()
				if chance(4) {
					at := p.bucket.Count() + random.IntN(30)
					lasts := []int{3, 1 << 30}[random.IntN(2)] // all attempts of one operation, or whatever comes
					p.bucket.Fault = func(n int, _ string) buckettest.Fault {
						if n < at || n-at >= lasts {
							return buckettest.None
						}
						return buckettest.Fails
					}
				}
				_, err := p.place.Prune(context.Background(), backup.PruneOptions{Cluster: p.cluster(), Keep: keep, Now: p.now})
				if p.bucket.Fault = nil; err != nil && !errors.Is(err, buckettest.ErrFault) {
					t.Fatal(err)
				}
				after := p.look()
				horizon := p.now.Add(-keep).UnixMilli()
				for _, e := range p.logs[1] {
					if ends := p.at(e.clock); e.clock >= horizon && p.has(&before, ends) && !p.has(&after, ends) {
						t.Fatalf("step %d: the moment %s could be restored before", step, time.UnixMilli(e.clock).UTC())
					}
				}
				for name, ends := range marks {
					if p.has(&before, ends) && !p.has(&after, ends) {
						t.Fatalf("step %d: %s could be restored before", step, name)
					}
				}
				if len(marks) == 0 {
					most = max(most, len(after.backups))
				}
			}
			if most > 40 {
				t.Errorf("%d backups are kept", most)
			}
		})
	}
}

// TestOrderWithinASecond: of two backups that were begun in the same second, the later one is the newest.
func TestOrderWithinASecond(t *testing.T) {
	p := newPast(t)
	p.write(1, 1)
	p.take(9)
	p.now = p.now.Add(time.Millisecond)
	later := p.take(1)
	if list := p.look().backups; list[len(list)-1].Name != later {
		t.Errorf("the newest is %s, not %s", list[len(list)-1].Name, later)
	}
}

// TestPruneTable has what goes at each run, one thing after the other.
func TestPruneTable(t *testing.T) {
	p := newPast(t)
	prune := func(what string, o backup.PruneOptions, backups, parts, log int) {
		t.Helper()
		o.Cluster, o.Now = p.cluster(), p.now
		done, err := p.place.Prune(context.Background(), o)
		p.must(err)
		if len(done.Backups) != backups || len(done.Parts) != parts || done.Log != log {
			t.Errorf("%s: %+v; want %d backups, %d parts, %d of the log", what, done, backups, parts, log)
		}
	}
	week := backup.PruneOptions{Keep: 7 * day}
	daily := func(days int) (names []string) {
		for range days {
			p.write(1, 1)
			p.archive(1, true)
			p.archive(2, true)
			names = append(names, p.take(1))
			p.now = p.now.Add(day)
		}
		return names
	}
	prune("an empty place", week, 0, 0, 0)
	daily(7)
	prune("one is as old as the horizon: only what it has of the log goes", week, 0, 0, 2)
	names := daily(3)
	prune("kept forever", backup.PruneOptions{}, 0, 0, 0)
	dry := week
	dry.DryRun = true
	prune("only to look", dry, 3, 0, 0)
	prune("older than the base", week, 3, 0, 0)
	p.now = p.now.Add(day - time.Minute)
	prune("a restore may have begun", week, 1, 0, 0)
	p.now = p.now.Add(time.Minute)
	prune("the rest of them", week, 0, 3, 2*3) // entries 2 to 4 of each shard
	prune("nothing is left to do", week, 0, 0, 0)
	p.write(1, 1)
	p.archive(1, true)
	p.archive(2, true)
	p.mark("before-deploy")
	daily(20)
	prune("a mark keeps its backup, and a day is over", week, 18, 1, 2)
	p.now = p.now.Add(day)
	prune("and the log between", week, 1, 18, 2*19) // 6 to 25, but for 11
	if left := p.look().backups; left[0].Name != names[2] || !p.has(new(p.look()), map[uint32]uint64{1: 11, 2: 11}) {
		t.Errorf("the oldest backup is %s, not %s, or the mark is lost", left[0].Name, names[2])
	}
	week.Marks = true
	prune("marks that may go", week, 1, 0, 0)
	p.now = p.now.Add(100 * day)
	prune("the last whole one stays", week, 5, 2, 4)
	manifest := p.cluster() + "/backups/" + p.look().backups[len(p.look().backups)-1].Name + "/manifest.json"
	p.must(p.bucket.Delete(context.Background(), manifest))
	p.now = p.now.Add(day)
	prune("without a whole one the log stays", week, 0, 6, 0)
	if _, err := p.place.Prune(context.Background(), backup.PruneOptions{Cluster: "abc", Keep: day, Now: p.now}); err == nil {
		t.Error("the beginning of an ID names a cluster")
	}
}

// TestRestoreOutlivesPrune: a restore that has begun reads on for a day, however often others prune. It goes on after it was interrupted.
func TestRestoreOutlivesPrune(t *testing.T) {
	p := newPast(t)
	p.write(3, 1)
	first := p.take(1)
	p.write(3, 1)
	p.archive(1, true)
	p.archive(2, true)
	ctx, moment := context.Background(), p.now
	find := func() *backup.History {
		h, err := p.place.History(ctx, p.cluster(), "")
		p.must(err)
		return h
	}
	plan, err := find().Plan(ctx, backup.Target{At: moment})
	p.must(err)
	for range 10 {
		p.now = p.now.Add(day)
		p.write(1, 1)
		p.archive(1, true)
		p.archive(2, true)
		p.take(1)
	}
	needs := p.bucket.Objects()
	maps.DeleteFunc(needs, func(name string, _ []byte) bool {
		return !strings.Contains(name, first+"/shard") && !slices.ContainsFunc(plan.Shards, func(s backup.ShardPlan) bool {
			return slices.ContainsFunc(s.Log, func(l backup.Stretch) bool { return l.Name() == name })
		})
	})
	if len(needs) != 4 {
		t.Fatalf("the restore reads %d objects", len(needs))
	}
	begun := p.now
	for _, at := range []time.Duration{0, time.Minute, time.Hour, day - time.Second, day} {
		p.now = begun.Add(at)
		done, err := p.place.Prune(ctx, backup.PruneOptions{Cluster: p.cluster(), Keep: day, Now: p.now})
		p.must(err)
		if at == 0 && !slices.Contains(done.Backups, first) {
			t.Fatalf("%s has not ended: %+v", first, done)
		}
		if err := plan.Backup.Reachable(ctx); (err == nil) != (at < day) {
			t.Errorf("%s after the end: %v", at, err)
		}
		there := p.bucket.Objects()
		for name := range needs {
			if _, is := there[name]; is != (at < day) {
				t.Errorf("%s after the end, %s is there: %t", at, name, is)
			}
		}
		h := find()
		if again, err := h.Resume(first, plan.Goal); at < day && (err != nil || again.Shards[0].Log[0] != plan.Shards[0].Log[0]) {
			t.Errorf("%s after the end, the restore cannot go on: %v", at, err)
		}
		if _, err := h.Plan(ctx, backup.Target{Backup: first}); err == nil {
			t.Error("another restore begins")
		}
	}
}
