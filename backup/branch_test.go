package backup_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
)

// branchingCluster writes the objects of two shards that are recovered in all three ways. It knows the surviving log of each.
type branchingCluster struct {
	*archiveFixture
	random   *rand.Rand
	shards   map[uint32]*branchingShard
	isLegacy bool // it records no branches, like release 0.13.0
}

type branchingShard struct {
	log      []datedEntry // an empty start is an entry that is not archived
	term     uint64
	archived int             // entries of log
	stored   backup.Position // the newest archived entry, on any branch
}

type datedEntry struct {
	backup.Entry
	date int64
}

func (e datedEntry) position() backup.Position { return backup.Position{Index: e.Index, Term: e.Term} }

func (s *branchingShard) last() datedEntry { return s.log[len(s.log)-1] }

func (s *branchingShard) has(at backup.Position) bool {
	return slices.ContainsFunc(s.log, func(e datedEntry) bool { return e.position() == at })
}

func newBranchingCluster(t *testing.T, seed uint64) *branchingCluster {
	c := &branchingCluster{archiveFixture: newArchiveFixture(t), random: rand.New(rand.NewPCG(seed, 7)), shards: map[uint32]*branchingShard{}}
	for shard := range c.source.streams {
		c.shards[shard] = &branchingShard{log: []datedEntry{{}}, term: 1, archived: 1}
	}
	c.advance(3)
	c.backUp()
	return c
}

func (c *branchingCluster) appendCommand(shard uint32, args ...[]byte) {
	c.now = c.now.Add(time.Second)
	s, b := c.shards[shard], &engine.Batch{}
	b.AddWrite(command.Lookup(args[0]), 0, args)
	data := slices.Clone(b.Seal(engine.Header{Clock: c.now.UnixMilli()}))
	s.log = append(s.log, datedEntry{backup.Entry{Index: s.last().Index + 1, Term: s.term, Data: data}, c.now.UnixMilli()})
}

// advance writes to all shards, archives their logs, and stores a restore point.
func (c *branchingCluster) advance(writes int) backup.RestorePoint {
	m := backup.RestorePoint{Shards: map[uint32]backup.Position{}}
	for _, shard := range slices.Sorted(maps.Keys(c.shards)) {
		for range writes {
			c.appendCommand(shard, []byte("INCR"), []byte("key"))
		}
		c.upload(shard)
		m.Shards[shard] = c.shards[shard].last().position()
	}
	m.Time = c.now.UnixMilli()
	c.must(c.location.PutComplete(c.t.Context(), c.cluster(), m))
	return m
}

// upload archives a shard's log as the archiver does.
func (c *branchingCluster) upload(shard uint32) {
	for s := c.shards[shard]; s.archived < len(s.log); {
		parent, first := s.log[s.archived-1], s.log[s.archived]
		if first.Data == nil {
			s.archived++
			continue
		}
		var entries []backup.Entry
		for ; s.archived < len(s.log) && s.log[s.archived].Term == first.Term; s.archived++ {
			entries = append(entries, s.log[s.archived].Entry)
		}
		if b := (backup.Branch{Term: first.Term, Parent: parent.position()}); b.NeedsRecord(s.stored) && !c.isLegacy {
			c.must(c.location.PutBranch(c.t.Context(), c.cluster(), shard, b))
		}
		last := s.log[s.archived-1]
		_, err := c.location.PutLog(c.t.Context(), backup.LogChunk{Cluster: c.cluster(), Shard: shard, Before: parent.Term, Clock: last.date}, entries)
		c.must(err)
		s.stored = last.position()
	}
}

func (c *branchingCluster) backUp() string {
	c.now = c.now.Add(time.Second)
	m := &backup.Manifest{
		Format: 1, Release: "test", FeatureLevel: engine.FeatureLevel, Name: backup.NewName(c.now, c.random.Uint64()),
		Begun: c.now.UnixMilli(), Ended: c.now.UnixMilli(), Metadata: c.source.md,
	}
	if c.isLegacy {
		m.FeatureLevel = 13
	}
	for _, shard := range slices.Sorted(maps.Keys(c.shards)) {
		last := c.shards[shard].last()
		parts := []backup.Part{{Size: 1, SHA256: strings.Repeat("0", 64)}}
		m.Shards = append(m.Shards, backup.Shard{ID: shard, Index: last.Index, Term: last.Term, Clock: last.date, Digest: strings.Repeat("0", 32), Parts: parts})
	}
	c.must(backup.PutBackup(c.t.Context(), c.bucket, m))
	return m.Name
}

// recoverShard continues a shard without its last entries, or empty if lost is negative.
func (c *branchingCluster) recoverShard(shard uint32, lost int) {
	s := c.shards[shard]
	r := metadata.Recovery{Term: (s.term>>20 + 2) << 20}
	if lost < 0 {
		s.log = append(s.log, datedEntry{Entry: backup.Entry{Index: r.EmptyIndex(), Term: r.Term}, date: c.now.UnixMilli() + 1000})
	}
	// A recovery counts from its last step on, so a survivor has that step.
	for ; lost > 0 && len(s.log) > 2 && s.log[len(s.log)-2].Data != nil; lost-- {
		s.log = s.log[:len(s.log)-1]
	}
	s.term, s.archived = r.Term+1, min(s.archived, len(s.log))
	c.appendCommand(shard, command.RaiseTokensArgs(1)...)
}

// replay plans a restore in a bucket, and returns the last entry of each shard. It fails the test for an entry that has not survived.
func (c *branchingCluster) replay(b backup.Bucket, target backup.Target) (map[uint32]backup.Position, error) {
	location, err := backup.OpenWithoutBackoff(c.t.Context(), b)
	if err != nil {
		return nil, err
	}
	h, err := location.Catalog(c.t.Context(), "", "")
	if err != nil {
		return nil, err
	}
	p, err := h.Plan(c.t.Context(), target)
	if err != nil {
		return nil, err
	}
	return c.replayPlan(p)
}

func (c *branchingCluster) replayPlan(p *backup.Plan) (map[uint32]backup.Position, error) {
	ends := map[uint32]backup.Position{}
	for i := range p.Shards {
		s := &p.Shards[i]
		at := backup.Position{Index: s.State.Index, Term: s.State.Term}
		hasSurvived := c.shards[s.State.ID].has(at)
		for e, err := range p.Entries(c.t.Context(), s, at.Index) {
			if err != nil {
				return nil, err
			}
			at = backup.Position{Index: e.Index, Term: e.Term}
			hasSurvived = hasSurvived && c.shards[s.State.ID].has(at)
		}
		if !hasSurvived {
			c.t.Fatalf("%s: shard %d reaches %v through abandoned entries", p.Goal.Target, s.State.ID, at)
		}
		ends[s.State.ID] = at
	}
	return ends, p.Fault()
}

// endsAt returns the last surviving entry of each shard up to a date.
func (c *branchingCluster) endsAt(date int64) map[uint32]backup.Position {
	ends := map[uint32]backup.Position{}
	for shard, s := range c.shards {
		for _, e := range s.log {
			if e.date <= date {
				ends[shard] = e.position()
			}
		}
	}
	return ends
}

// firstRestorable returns the date of the first intact backup that has no abandoned entry, or false.
func (c *branchingCluster) firstRestorable() (int64, bool) {
	list, err := c.location.List(c.t.Context(), c.cluster())
	c.must(err)
	for _, b := range list {
		isAbandoned := func(s backup.Shard) bool { return !c.shards[s.ID].has(backup.Position{Index: s.Index, Term: s.Term}) }
		if b.Whole() && !slices.ContainsFunc(b.Manifest.Shards, isAbandoned) {
			return b.Manifest.Begun, true
		}
	}
	return 0, false
}

// checkRestores restores the newest state, a random time and single shards, and checks the location.
func (c *branchingCluster) checkRestores() {
	c.t.Helper()
	first, isRestorable := c.firstRestorable()
	newest := c.endsAt(c.now.UnixMilli())
	got, err := c.replay(c.bucket, backup.Target{})
	if err != nil && isRestorable || err == nil && !maps.Equal(got, newest) {
		c.t.Fatalf("the newest state is %v, %v; want %v", got, err, newest)
	}
	if !isRestorable {
		return
	}
	at := first + c.random.Int64N(c.now.UnixMilli()-first+1)
	if got, err := c.replay(c.bucket, backup.Target{At: time.UnixMilli(at)}); !maps.Equal(got, c.endsAt(at)) {
		c.t.Fatalf("the state at %s is %v, %v; want %v", backup.Moment(at), got, err, c.endsAt(at))
	}
	for shard := range c.shards {
		if got, err := c.replayShard(c.bucket, backup.ShardTarget{Cluster: c.cluster(), Shard: shard}); got != newest[shard] {
			c.t.Fatalf("shard %d is recovered to %v, %v; want %v", shard, got, err, newest[shard])
		}
	}
	c.must(c.check(c.bucket))
}

// replayShard is replay for PlanShard. A shortfall is an error.
func (c *branchingCluster) replayShard(b backup.Bucket, t backup.ShardTarget) (backup.Position, error) {
	location, err := backup.OpenWithoutBackoff(c.t.Context(), b)
	if err != nil {
		return backup.Position{}, err
	}
	p, err := location.PlanShard(c.t.Context(), t)
	if err != nil {
		return backup.Position{}, err
	}
	ends, err := c.replayPlan(p)
	return ends[t.Shard], errors.Join(err, p.Shortfall())
}

// check is larder backup check --read, without the backups' parts.
func (c *branchingCluster) check(b backup.Bucket) error {
	ctx := c.t.Context()
	location, err := backup.OpenWithoutBackoff(ctx, b)
	if err != nil {
		return err
	}
	h, err := location.History(ctx, "", "")
	if err != nil {
		return err
	}
	_, err = h.Plan(ctx, backup.Target{})
	return errors.Join(err, h.CheckEnd(ctx), h.CheckHoles(ctx), h.CheckOverlaps(ctx), h.Verify(ctx))
}

func (c *branchingCluster) prune(keep time.Duration) {
	_, err := c.location.Prune(c.t.Context(), backup.PruneOptions{Cluster: c.cluster(), Keep: keep, Now: c.now})
	c.must(err)
}

func TestRestoresFollowTheSurvivingBranch(t *testing.T) {
	for seed := range uint64(long.Shrink(long.Or(200, 12), 3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := newBranchingCluster(t, seed)
			c.isLegacy = seed%3 == 2
			for range 20 {
				shard := 1 + c.random.Uint32N(2)
				switch c.random.IntN(8) {
				case 0, 1:
					c.backUp()
				case 2, 3:
					c.recoverShard(shard, c.random.IntN(700))
				case 4:
					c.recoverShard(shard, -1)
				case 5:
					_, wasRestorable := c.firstRestorable()
					c.now = c.now.Add(day)
					c.prune(day / 2)
					if _, is := c.firstRestorable(); wasRestorable && !is {
						t.Fatal("pruning has left only abandoned backups")
					}
				default:
					for range 5 {
						c.advance(70)
					}
				}
				c.advance(2)
				c.checkRestores()
			}
		})
	}
}

// newRecoveredCluster returns a cluster whose second backup has entries that shard 1 has lost, far ahead of its new log.
func newRecoveredCluster(t *testing.T) (c *branchingCluster, kept, lost backup.RestorePoint) {
	c = newBranchingCluster(t, 1)
	kept = c.advance(2)
	for range 8 {
		lost = c.advance(100)
	}
	c.backUp()
	c.recoverShard(1, 800)
	return c, kept, lost
}

// No restore point follows the recovery, so only the record shows the branch to a listing from the newest backup.
func TestRecordedBranchIsFound(t *testing.T) {
	c, _, _ := newRecoveredCluster(t)
	c.upload(1)
	if got, err := c.replay(c.bucket, backup.Target{}); !maps.Equal(got, c.endsAt(c.now.UnixMilli())) {
		t.Errorf("got %v, %v; want %v", got, err, c.endsAt(c.now.UnixMilli()))
	}
	c.backUp()
	h, err := c.location.History(t.Context(), "", "")
	c.must(err)
	if last, p, err := h.Proof(); err != nil || last != h.Backups[2] || p.Backup != h.Backups[0] {
		t.Errorf("the proof does not lead from the first backup to the third: %v", err)
	}
}

// The target is an abandoned time. The branch begins long before its backup, and only later restore points are on it.
func TestUnrecordedBranchIsFoundFromAnEarlierTime(t *testing.T) {
	c := newBranchingCluster(t, 1)
	c.isLegacy = true
	for range 12 {
		c.advance(100)
	}
	c.backUp()
	at := c.advance(2).Time
	c.advance(100)
	c.recoverShard(1, 1300)
	c.advance(2)
	if got, err := c.replay(c.bucket, backup.Target{At: time.UnixMilli(at)}); !maps.Equal(got, c.endsAt(at)) {
		t.Errorf("got %v, %v; want %v", got, err, c.endsAt(at))
	}
}

func TestStandbyMeetsABranch(t *testing.T) {
	for _, isLegacy := range []bool{false, true} {
		c, kept, lost := newRecoveredCluster(t)
		c.isLegacy = isLegacy
		newest := c.advance(1)
		search := func(from backup.RestorePoint, until int64) backup.Found {
			follower := backup.Follower{Location: c.location, Cluster: c.cluster()}
			found, err := follower.Search(t.Context(), backup.Search{After: from.Time, Until: until, Positions: from.Shards, Reached: from.Shards})
			c.must(err)
			return found
		}
		if found := search(lost, newest.Time); found.Reachable != 0 || !errors.Is(found.Missing, backup.ErrLogBranch) {
			t.Errorf("legacy=%t: a standby with lost writes has found %+v", isLegacy, found)
		}
		if found := search(kept, newest.Time); found.Reachable != newest.Time {
			t.Errorf("legacy=%t: a standby without them has found %+v, want %d", isLegacy, found, newest.Time)
		}
		if found := search(kept, lost.Time); found != (backup.Found{}) && !isLegacy {
			t.Errorf("a delayed standby would apply lost writes: %+v", found)
		}
	}
}

// newMixedHistory returns a cluster with three backups, a lagging survivor and an empty start.
func newMixedHistory(t *testing.T) *branchingCluster {
	c := newBranchingCluster(t, 1)
	c.advance(5)
	c.backUp()
	c.advance(5)
	c.advance(5)
	c.backUp()
	c.recoverShard(1, 3)
	c.advance(2)
	c.recoverShard(2, -1)
	c.advance(2)
	c.advance(2)
	return c
}

// Each request fails in turn, with all its retries, and then each object is denied. Nothing may succeed with less data.
func TestNoFailedReadGivesLessData(t *testing.T) {
	c := newMixedHistory(t)
	c.appendCommand(1, []byte("INCR"), []byte("key"))
	c.backUp() // only this backup has the last write
	newest, at := c.endsAt(c.now.UnixMilli()), c.now.Add(-8*time.Second)
	operations := map[string]func(backup.Bucket) (isRight bool, err error){
		"restore": func(b backup.Bucket) (bool, error) {
			got, err := c.replay(b, backup.Target{})
			return maps.Equal(got, newest), err
		},
		"restore --at": func(b backup.Bucket) (bool, error) {
			got, err := c.replay(b, backup.Target{At: at})
			return maps.Equal(got, c.endsAt(at.UnixMilli())), err
		},
		"recover-shard": func(b backup.Bucket) (bool, error) {
			got, err := c.replayShard(b, backup.ShardTarget{Cluster: c.cluster(), Shard: 1})
			if errors.Is(err, backup.ErrNoBackup) { // the shard would be emptied
				return false, nil
			}
			return got == newest[1], err
		},
		"prune": func(b backup.Bucket) (bool, error) {
			if location, err := backup.OpenWithoutBackoff(t.Context(), b); err == nil {
				_, _ = location.Prune(t.Context(), backup.PruneOptions{Cluster: c.cluster(), Keep: c.now.Sub(at) + 2*day, Now: c.now.Add(2 * day)})
			}
			got, _ := c.replay(buckettest.Of(b.(*buckettest.Memory).Objects()), backup.Target{At: at})
			return maps.Equal(got, c.endsAt(at.UnixMilli())), nil
		},
	}
	for name, operation := range operations {
		requests, healthy := map[string]bool{"/backups/": true}, buckettest.Of(c.bucket.Objects())
		healthy.Fault = func(_ int, op string) buckettest.Fault { requests[op] = true; return buckettest.None }
		if isRight, err := operation(healthy); !isRight || err != nil {
			t.Fatalf("%s without a fault: right=%t, %v", name, isRight, err)
		}
		try := func(what string, fails func(n int, op string) bool) {
			for _, fault := range []buckettest.Fault{buckettest.Fails, buckettest.Half} {
				b := buckettest.Of(c.bucket.Objects())
				b.Fault = func(n int, op string) buckettest.Fault {
					if fails(n, op) {
						return fault
					}
					return buckettest.None
				}
				if isRight, err := operation(b); !isRight && err == nil {
					t.Errorf("%s has lost data with fault %d in %s", name, fault, what)
				}
			}
		}
		for first := range healthy.Count() {
			try(fmt.Sprint("request ", first), func(n int, _ string) bool { return first <= n && n < first+3 })
		}
		for request := range requests {
			isGet := !strings.HasPrefix(request, "list")
			try(request, func(_ int, op string) bool {
				return op == request || isGet && strings.HasPrefix(op, "get") && strings.Contains(op, request)
			})
		}
	}
}

// acceptedTime finds the time that an error offers instead of its target.
var acceptedTime = regexp.MustCompile(`restore-at "([^"]+)"`)

// Each log file is lost in turn. The check fails if a backup needs it, and a restore is complete, or names a time that works.
func TestLostLogFileIsReported(t *testing.T) {
	c := newMixedHistory(t)
	for name := range c.bucket.Objects() {
		isNeeded := !strings.Contains(name, "/00000000000000000001-") // those precede the first backup
		if !strings.Contains(name, "/log/") || !isNeeded {
			continue
		}
		objects := c.bucket.Objects()
		delete(objects, name)
		if err := c.check(buckettest.Of(objects)); err == nil {
			t.Errorf("the check passes without %s", name)
		}
		want := c.now.UnixMilli()
		got, err := c.replay(buckettest.Of(objects), backup.Target{})
		if errors.Is(err, backup.ErrIncomplete) && acceptedTime.MatchString(err.Error()) {
			var target backup.Target
			c.must(target.ParseTime(acceptedTime.FindStringSubmatch(err.Error())[1]))
			want = target.At.UnixMilli()
			got, err = c.replay(buckettest.Of(objects), target)
		}
		if !errors.Is(err, backup.ErrIncomplete) && !maps.Equal(got, c.endsAt(want)) {
			t.Errorf("without %s: got %v, %v; want %v", name, got, err, c.endsAt(want))
		}
	}
}

func TestRecordedGapsAreNoLostFiles(t *testing.T) {
	c := newBranchingCluster(t, 1)
	m := c.advance(2)
	m.Name = "deploy"
	c.must(c.location.PutRestorePoint(t.Context(), c.cluster(), &m))
	for range 5 {
		c.advance(2)
		c.backUp()
		c.now = c.now.Add(day)
		c.prune(day)
		c.must(c.check(c.bucket))
	}
	s := c.shards[1]
	c.appendCommand(1, []byte("INCR"), []byte("key"))
	s.archived++
	skipped := s.last().Index
	c.advance(2)
	c.backUp()
	c.advance(2)
	if err := c.check(c.bucket); !errors.Is(err, backup.ErrLostLog) {
		t.Errorf("a hole without a record: got %v, want %v", err, backup.ErrLostLog)
	}
	c.must(c.location.PutGap(t.Context(), c.cluster(), backup.Gap{Shard: 1, From: skipped, To: skipped}))
	c.must(c.check(c.bucket))
}

func TestTimeAfterTheLastRestorePointIsRefused(t *testing.T) {
	c := newBranchingCluster(t, 1)
	c.advance(2)
	target := backup.Target{At: c.now.Add(time.Minute)}
	if _, err := c.replay(c.bucket, target); !errors.Is(err, backup.ErrIncomplete) || !strings.Contains(err.Error(), backup.Moment(c.now.UnixMilli())) {
		t.Errorf("got %v, want a refusal that names the end of the log", err)
	}
	c.now = c.now.Add(time.Hour)
	c.advance(0) // the cluster was idle
	_, err := c.replay(c.bucket, target)
	c.must(err)
}

// The successor was restored to before the predecessor's last writes, and has no backup of its own.
func TestShardIsRecoveredFromThePredecessorUpToTheOrigin(t *testing.T) {
	c := newBranchingCluster(t, 1)
	c.advance(4)
	s, kept := c.shards[1], len(c.shards[1].log)-2
	c.advance(4)
	c.backUp()
	s.log, s.archived, s.stored = s.log[:kept], kept, backup.Position{}
	origin := metadata.Origin{Cluster: c.cluster(), Shards: map[uint32]metadata.Position{1: metadata.Position(s.last().position())}}
	c.source.md.ClusterID = strings.Repeat("d", 40)
	target := backup.ShardTarget{Cluster: c.cluster(), Shard: 1, Seed: c.source.md.Seed}
	if _, err := c.replayShard(c.bucket, target); !errors.Is(err, backup.ErrNoUsableBackup) {
		t.Errorf("before the origin is stored: got %v, want %v", err, backup.ErrNoUsableBackup)
	}
	expect := func(when string, target backup.ShardTarget) {
		if got, err := c.replayShard(c.bucket, target); err != nil || got != s.last().position() {
			t.Errorf("%s: got %v, %v; want %v", when, got, err, s.last().position())
		}
	}
	expect("with the origin in the metadata", backup.ShardTarget{Cluster: c.cluster(), Shard: 1, Origin: origin})
	c.must(c.location.PutOrigin(t.Context(), c.cluster(), origin))
	expect("with the origin at the location", target)
	s.term++
	c.appendCommand(1, []byte("INCR"), []byte("key"))
	c.upload(1)
	expect("with a log of its own", target)
}

func TestPruneKeepsTheLastBackupBeforeAFinalization(t *testing.T) {
	p := newArchiveFixture(t)
	p.step(1)
	p.takeBackup(1)
	p.step(1)
	last := p.takeBackup(1)
	p.featureLevel++
	for days := range 33 {
		p.step(1)
		p.takeBackup(1)
		_, err := p.location.Prune(t.Context(), backup.PruneOptions{Cluster: p.cluster(), Keep: 2 * day, Now: p.now})
		p.must(err)
		isKept := slices.ContainsFunc(p.contents().backups, func(b *backup.Backup) bool { return b.Name == last && b.Whole() })
		if isKept != (days < 30) {
			t.Fatalf("after %d days, the backup is kept: %t", days, isKept)
		}
		p.now = p.now.Add(day)
	}
}
