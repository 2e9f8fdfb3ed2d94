package backup_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
)

// modelCluster writes the objects of a cluster whose clock steps and whose shards and users change. It knows the true time of
// every entry. A log's content determines a shard's data, so a state is the last write of each shard, and the users.
type modelCluster struct {
	t        *testing.T
	random   *rand.Rand
	bucket   *buckettest.Memory
	location *backup.Location
	md       metadata.Cluster
	shards   map[uint32]*modelShard // including removed ones

	now, clockError int64 // the true time, and by how much the wall clock is ahead of it, in milliseconds
	lastStored      int64 // the true time of the last entry or restore point
	users           string
	migrations      uint64
	lastPoint       backup.RestorePoint
	pointUsers      string // of the last complete restore point

	restorePoints map[string]modelState // by name
	backups       map[string]string     // the users, by name
	states        []modelState          // the targets for --at
}

type modelShard struct {
	log        []backup.Entry
	dates      []int64 // the shard's date after each entry
	lastWrite  []uint64
	archived   int
	offset     int64
	clockError int64 // that the shard has followed
	isRemoved  bool
}

// modelState is what a restore must yield.
type modelState struct {
	writes map[uint32]uint64 // the index of the last write, by shard
	users  string
	date   int64 // by the cluster's clock
	time   int64 // the true time
}

func newModelCluster(t *testing.T, seed uint64) *modelCluster {
	c := &modelCluster{
		t: t, random: rand.New(rand.NewPCG(seed, 123)), bucket: &buckettest.Memory{}, shards: map[uint32]*modelShard{},
		now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli(), restorePoints: map[string]modelState{}, backups: map[string]string{},
	}
	self := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: engine.FeatureLevel}
	var err error
	c.md, err = metadata.Found(strings.Repeat("c", 40), 1, self, 1, 1)
	c.must(err)
	c.location, err = backup.CreateWithoutBackoff(t.Context(), c.bucket)
	c.must(err)
	c.shards[1] = &modelShard{}
	c.changeUsers()
	c.write(1)
	c.takeBackup()
	return c
}

func (c *modelCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *modelCluster) date() int64 { return c.now + c.clockError }

// liveShards returns the IDs of the shards that have not been removed, in ascending order.
func (c *modelCluster) liveShards() []uint32 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.shards)), func(id uint32) bool { return c.shards[id].isRemoved })
}

func (c *modelCluster) anyShard() uint32 {
	live := c.liveShards()
	return live[c.random.IntN(len(live))]
}

// appendEntry logs a command, or an empty entry if args is nil, after changing the shard's offset by correction.
func (c *modelCluster) appendEntry(id uint32, correction int64, args [][]byte) {
	s, b := c.shards[id], &engine.Batch{}
	index, lastWrite := uint64(len(s.log)+1), uint64(0)
	if index > 1 {
		lastWrite = s.lastWrite[index-2]
	}
	if args != nil {
		b.AddWrite(command.Lookup(args[0]), 0, args)
		lastWrite = index
	}
	s.offset, s.clockError = s.offset+correction, s.clockError+correction
	h := engine.Header{Clock: c.now + s.clockError, Offset: s.offset, Correction: correction}
	c.lastStored = c.now
	s.log = append(s.log, backup.Entry{Index: index, Term: 1, Data: slices.Clone(b.Seal(h))})
	s.dates, s.lastWrite = append(s.dates, h.Clock), append(s.lastWrite, lastWrite)
}

func (c *modelCluster) write(id uint32) {
	c.now += 1 + c.random.Int64N(50)
	c.appendEntry(id, 0, [][]byte{[]byte("INCR"), []byte("key")})
}

func (c *modelCluster) archive(id uint32) {
	s := c.shards[id]
	if s.archived == len(s.log) {
		return
	}
	chunk := backup.LogChunk{Cluster: c.md.ClusterID, Shard: id, Before: min(uint64(s.archived), 1), Clock: s.dates[len(s.log)-1]}
	_, err := c.location.PutLog(c.t.Context(), chunk, s.log[s.archived:])
	c.must(err)
	s.archived = len(s.log)
}

// cut logs a marker entry in every shard.
func (c *modelCluster) cut() backup.RestorePoint {
	c.now++
	m := backup.RestorePoint{Time: c.date(), Shards: map[uint32]backup.Position{}}
	for _, id := range c.liveShards() {
		c.appendEntry(id, 0, nil)
		m.Shards[id] = backup.Position{Index: uint64(len(c.shards[id].log)), Term: 1}
	}
	return m
}

// withUsers archives the logs, and returns a restore point with the current users.
func (c *modelCluster) withUsers(m backup.RestorePoint) backup.RestorePoint {
	for _, id := range c.liveShards() {
		c.archive(id)
	}
	m.Version = c.md.Version
	c.must(c.location.SetUsers(&m, [][]byte{[]byte(c.users)}))
	return m
}

// storePoint stores a complete restore point, which repeats the last one's positions if the cluster is idle.
func (c *modelCluster) storePoint() {
	c.now++
	m := backup.RestorePoint{Time: c.date(), Shards: c.lastPoint.Shards}
	isIdle := m.Time > c.lastPoint.Time && len(m.Shards) == len(c.liveShards())
	for _, id := range c.liveShards() {
		isIdle = isIdle && m.Shards[id].Index == uint64(len(c.shards[id].log))
	}
	if !isIdle {
		m = c.cut()
	}
	c.must(c.location.PutComplete(c.t.Context(), c.md.ClusterID, c.withUsers(m)))
	c.lastPoint, c.pointUsers, c.lastStored = m, c.users, c.now
}

func (c *modelCluster) storeRestorePoint() {
	m := c.withUsers(c.cut())
	m.Name = fmt.Sprint("mark", c.random.IntN(3))
	c.must(c.location.PutRestorePoint(c.t.Context(), c.md.ClusterID, &m))
	c.restorePoints[m.Name] = c.state(c.users)
}

func (c *modelCluster) takeBackup() { c.endBackup(c.beginBackup()) }

func (c *modelCluster) beginBackup() *backup.Manifest {
	cut := c.cut()
	m := &backup.Manifest{
		Format: 1, Release: "test", FeatureLevel: 1, Name: backup.NewName(time.UnixMilli(cut.Time), c.random.Uint64()),
		Begun: cut.Time,
	}
	for _, id := range c.liveShards() {
		at := cut.Shards[id]
		s := backup.Shard{ID: id, Index: at.Index, Term: 1, Clock: cut.Time, Digest: strings.Repeat("0", 32), Parts: []backup.Part{{Size: 1, SHA256: strings.Repeat("0", 64)}}}
		if len(cut.Shards) > 1 {
			s.RestorePoint, m.Marked = at, cut.Time
		}
		m.Shards = append(m.Shards, s)
	}
	return m
}

func (c *modelCluster) endBackup(m *backup.Manifest) {
	m.Ended, m.Metadata = c.date(), c.md
	c.must(backup.PutBackup(c.t.Context(), c.bucket, m))
	c.backups[m.Name], c.pointUsers = c.users, c.users
}

func (c *modelCluster) changeUsers() {
	c.md.Version++
	c.users = fmt.Sprint("user", c.md.Version)
}

// migrate logs the steps of a migration that the plan of a restore reads.
func (c *modelCluster) migrate(from, to uint32) {
	c.migrations++
	for _, step := range []struct {
		shard uint32
		name  string
	}{{to, command.SlotsBeginImport}, {from, command.SlotsFreeze}, {to, command.SlotsSeal}, {to, command.SlotsOwn}, {from, command.SlotsDisown}} {
		c.now += 10
		c.appendEntry(step.shard, 0, command.SlotsArgs(step.name, c.migrations, 1, []keyspace.SlotRange{{}}))
	}
}

// spread adds a shard, which begins with the current clock and no offset.
func (c *modelCluster) spread() {
	from := c.anyShard()
	var err error
	c.md, err = metadata.AddShards{Count: 1}.Apply(c.md)
	c.must(err)
	id := c.md.LastShard
	c.shards[id] = &modelShard{clockError: c.clockError}
	c.now += 10
	c.appendEntry(id, 0, command.SlotsArgs(command.SlotsDisown, 0, 0, []keyspace.SlotRange{{To: keyspace.SlotCount - 1}}))
	c.migrate(from, id)
}

// shrink removes a shard, which may be the first.
func (c *modelCluster) shrink() {
	from, to := c.anyShard(), c.anyShard()
	if from == to {
		return
	}
	c.migrate(from, to)
	c.archive(from)
	c.shards[from].isRemoved = true
	d := c.md.Clone()
	d.Shard(to).Slots, d.Shard(from).Slots = slices.Concat(d.Shard(to).Slots, d.Shard(from).Slots), nil
	var err error
	c.md, err = metadata.RemoveShard{Shard: from}.Apply(d)
	c.must(err)
	c.storePoint()
}

// step sets the wall clock. The shards follow one after the other, and a restore point may fall in between.
func (c *modelCluster) step(by time.Duration) {
	c.now++
	c.clockError += by.Milliseconds()
	live := c.liveShards()
	c.random.Shuffle(len(live), func(i, j int) { live[i], live[j] = live[j], live[i] })
	for i, id := range live {
		if i > 0 && c.random.IntN(4) == 0 {
			c.storePoint()
		}
		c.now += c.random.Int64N(200)
		c.appendEntry(id, by.Milliseconds(), nil)
	}
}

// randomStep steps the clock to a random time, or back to the true one.
func (c *modelCluster) randomStep() {
	sizes := []time.Duration{20 * time.Second, 50 * time.Second, 10 * time.Minute, 2 * time.Hour, year}
	by := sizes[c.random.IntN(len(sizes))] * time.Duration(1-2*c.random.IntN(2))
	if c.clockError != 0 && c.random.IntN(2) == 0 {
		by = time.Duration(-c.clockError) * time.Millisecond
	}
	c.step(by)
}

func (c *modelCluster) state(users string) modelState {
	state := modelState{writes: map[uint32]uint64{}, users: users, date: c.date(), time: c.now}
	for _, id := range c.liveShards() {
		s := c.shards[id]
		state.writes[id] = s.lastWrite[len(s.log)-1]
	}
	return state
}

// pause lets a random time pass, and records its middle as a target.
func (c *modelCluster) pause() {
	half := 1 + c.random.Int64N([]int64{500, 10_000, 100_000}[c.random.IntN(3)])
	c.now += half
	c.states = append(c.states, c.state(c.pointUsers))
	c.now += half
}

// run performs random operations, and then archives everything.
func (c *modelCluster) run(operations int, withSteps bool) {
	for range operations {
		switch n := c.random.IntN(40); {
		case n < 4 && withSteps:
			c.randomStep()
		case n < 14:
			c.write(c.anyShard())
		case n < 24:
			c.storePoint()
		case n < 28:
			c.changeUsers()
		case n < 30 && len(c.liveShards()) < 4:
			c.spread()
		case n < 32:
			c.shrink()
		case n < 34:
			c.storeRestorePoint()
		case n < 35:
			c.takeBackup()
		default:
			c.archive(c.anyShard())
		}
		c.pause()
	}
	if c.random.IntN(2) == 0 {
		c.storePoint()
	}
	for _, id := range c.liveShards() {
		c.archive(id)
	}
}

// restore plans a restore, and returns the state that it would yield.
func (c *modelCluster) restore(target backup.Target) (modelState, *backup.Plan, error) {
	ctx := c.t.Context()
	h, err := c.location.Catalog(ctx, "", "")
	c.must(err)
	p, err := h.Plan(ctx, target)
	if err != nil {
		return modelState{}, nil, err
	}
	c.must(p.Fault())
	state := modelState{writes: map[uint32]uint64{}, users: c.backups[p.Backup.Name]}
	for i := range p.Shards {
		s := &p.Shards[i]
		index := s.State.Index
		for e, err := range p.Entries(ctx, s, index) {
			c.must(err)
			index = e.Index
		}
		state.writes[s.State.ID] = c.shards[s.State.ID].lastWrite[index-1]
	}
	users, found, err := p.Users(ctx)
	if c.must(err); found {
		state.users = string(users[0])
	}
	return state, p, nil
}

func (s modelState) equals(other modelState) bool {
	return maps.Equal(s.writes, other.writes) && s.users == other.users
}

// check requires that a target yields a state, or is refused with choices of which one does. It reports a refusal.
func (c *modelCluster) check(target backup.Target, want modelState) (isRefused bool) {
	c.t.Helper()
	got, _, err := c.restore(target)
	if errors.Is(err, backup.ErrIncomplete) && want.time > c.lastStored { // the time that it offers has the same state
		c.must(target.ParseTime(acceptedTime.FindStringSubmatch(err.Error())[1]))
		return c.check(target, modelState{writes: want.writes, users: want.users})
	}
	ambiguous, isRefused := errors.AsType[*backup.AmbiguousError](err)
	if !isRefused {
		if err != nil || !got.equals(want) {
			c.t.Errorf("%s: got %+v, %v; want %+v", target, got, err, want)
		}
		return false
	}
	var results []string
	for i := range ambiguous.Choices {
		text := fmt.Sprintf("%s#%d", backup.Moment(target.At.UnixMilli()), i+1)
		if !strings.Contains(ambiguous.Error(), text) {
			c.t.Errorf("the refusal %q lacks the choice %s", ambiguous, text)
		}
		c.must(target.ParseTime(text))
		if got, _, err = c.restore(target); err == nil && got.equals(want) {
			return true
		}
		results = append(results, fmt.Sprintf("%+v, %v", got, err))
	}
	c.t.Errorf("%v\nthese give %q, want %+v", ambiguous, results, want)
	return true
}

// TestRestoresMatchTheModel restores random histories to their ends, to all restore points, and to random times.
func TestRestoresMatchTheModel(t *testing.T) {
	accepted, refused := 0, 0
	for seed := range uint64(long.Shrink(long.Or(600, 24), 8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c, withSteps := newModelCluster(t, seed), seed%4 != 0
			c.run(60, withSteps)
			now := time.UnixMilli(c.now + 1000)
			c.check(backup.Target{Now: now}, c.state(c.pointUsers))
			for name, want := range c.restorePoints {
				c.check(backup.Target{RestorePoint: name, Now: now}, want)
			}
			for range 10 {
				want := c.states[c.random.IntN(len(c.states))]
				target := backup.Target{At: time.UnixMilli(want.date)}
				if !withSteps {
					target.Now = now
				}
				switch isRefused := c.check(target, want); {
				case isRefused && !withSteps:
					t.Errorf("%s was refused although the clock is right", target)
				case isRefused:
					refused++
				case withSteps:
					accepted++
				}
			}
		})
	}
	if t.Logf("after steps, %d times were clear and %d ambiguous", accepted, refused); min(accepted, refused) < (accepted+refused)/4 {
		t.Error("want many times of both kinds")
	}
}

// TestStandbyReachesTheEndOfTheModel follows random histories from their beginnings, in the steps that a promotion takes.
func TestStandbyReachesTheEndOfTheModel(t *testing.T) {
	for seed := range uint64(long.Shrink(long.Or(200, 20), 6)) {
		c := newModelCluster(t, seed)
		c.storePoint()
		follower, current := &backup.Follower{Location: c.location, Cluster: c.md.ClusterID}, c.lastPoint
		lastShard := uint32(1)
		for range 4 {
			c.run(15, true)
			for more := true; more; {
				found, err := follower.Search(t.Context(), backup.Search{
					After: current.Time, Until: 1 << 62, Positions: current.Shards, Reached: current.Shards, AcrossSteps: true, ReachedAll: true,
					LastShard: lastShard,
				})
				c.must(errors.Join(err, found.Missing))
				if more = found.More; found.Reachable != 0 {
					next, err := follower.RestorePoint(t.Context(), found.Reachable)
					if c.must(err); found.IsEarlier != (next.Time < current.Time) {
						t.Errorf("seed %d: found %+v after the restore point at %d", seed, found, current.Time)
					}
					current, lastShard = *next, max(lastShard, slices.Max(slices.Collect(maps.Keys(next.Shards))))
				}
			}
			if current.Time != c.lastPoint.Time {
				t.Fatalf("seed %d: the standby stops at %d %v, want %d %v", seed, current.Time, current.Shards, c.lastPoint.Time, c.lastPoint.Shards)
			}
		}
	}
}

// TestRestoresOfAnIdleClusterMatchTheModel restores to every time of histories in which only the users and the clock change. Most
// restore points then have equal positions.
func TestRestoresOfAnIdleClusterMatchTheModel(t *testing.T) {
	for seed := range uint64(long.Or(200, 12)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := newModelCluster(t, seed)
			if seed%2 == 0 {
				c.spread()
			}
			for range 20 {
				if c.random.IntN(6) == 0 {
					c.randomStep()
				} else {
					c.changeUsers()
					c.storePoint()
				}
				c.pause()
			}
			c.storePoint()
			for _, want := range c.states {
				c.check(backup.Target{At: time.UnixMilli(want.date)}, want)
			}
		})
	}
}
