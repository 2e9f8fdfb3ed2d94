package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/raftfsm"
)

// failure is a fault injected into one request of the migrator.
type failure int

const (
	requestRejected failure = iota // the request fails and is not applied
	replyLost                      // the request is applied, and its reply is lost
	requestDelayed                 // the request is applied after the next one, and its reply is lost
	crashBefore                    // the migrator crashes before the request is applied
	crashAfter                     // the migrator crashes after the request is applied
	cancelBefore                   // the migration is canceled
	pauseBefore                    // the migration is paused, and resumed after the migrator stops
	flushTarget                    // a client runs FLUSHALL on the target
	numFailures
)

var errInjected = errors.New("injected failure")

// migrationFixture is a cluster of two shards that migrates slots while counters in them are incremented.
type migrationFixture struct {
	t        testing.TB
	d        metadata.Cluster
	shards   [2]*fixtureShard
	counters []int64
	next     int
	elapsed  time.Duration // on the clocks of the shards
	crash    context.CancelCauseFunc

	requests int // made by migrators so far
	failAt   int
	// skipsCopy leaves the requests of the copy uncounted. Their number varies with the order in which changes are sent.
	skipsCopy bool
	fault     failure
	fired     bool
	delayed   func() // applies the delayed request
	canceled  bool
}

// fixtureShard is one shard's engine. It implements ShardLog.
type fixtureShard struct {
	m      *migrationFixture
	e      *engine.Engine
	index  uint64
	target bool
}

func newMigrationFixture(t testing.TB) *migrationFixture {
	m := &migrationFixture{t: t, d: clustertest.OneNode(t, 2, 1), counters: make([]int64, 80)}
	m.d = clustertest.MustApply(t, m.d, metadata.SetBorn{Shard: 1, Node: clustertest.ID(1)}, metadata.SetBorn{Shard: 2, Node: clustertest.ID(1)}, metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 6000}, {From: 7000, To: 8000}}})
	for i := range m.shards {
		m.bootstrapShard(i)
	}
	for range 300 {
		m.writeOnce()
	}
	return m
}

// bootstrapShard gives shard i an empty engine that owns the slots that the metadata assigns to it.
func (m *migrationFixture) bootstrapShard(i int) {
	m.t.Helper()
	o := engine.Options{Store: store.Options{FS: vfs.NewMem(), Dir: "db"}, Random: func() uint64 { return 42 }, Reserve: 1 << 30}
	o.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	o.Store.Logger = o.Logger
	e, err := engine.Open(o)
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = e.Close() })
	m.shards[i] = &fixtureShard{m: m, e: e, target: i == 1}
	m.shards[i].apply(command.SlotsArgs(command.SlotsDisown, 0, 0, m.d.Shards[i].Foreign()))
}

func (s *fixtureShard) apply(commands ...[][]byte) []control.LogReply {
	replies := &control.LogReplies{List: make([]control.LogReply, len(commands))}
	b := &engine.Batch{Replies: replies}
	for _, args := range commands {
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	s.index++
	if err := s.e.Apply(s.index, 1, b.Seal(engine.Header{Clock: 1000 + s.m.elapsed.Milliseconds(), Seed: 1}), b); err != nil {
		s.m.t.Fatal(err)
	}
	return replies.List
}

// writeOnce increments the next counter and adds a member to one of several growing sets.
func (m *migrationFixture) writeOnce() {
	i := m.next % len(m.counters)
	m.next++
	ran := 0
	for _, s := range m.shards {
		r := s.apply(clustertest.Args("INCR", "counter"+strconv.Itoa(i)), clustertest.Args("SADD", "{counter"+strconv.Itoa(i%8)+"}set", strconv.Itoa(m.next)))
		if r[0].Error == "" {
			ran++
		} else if !strings.HasPrefix(r[0].Error, engine.RefusalCode) {
			m.t.Fatal(r[0].Error)
		}
	}
	if ran > 1 {
		m.t.Fatal("both shards accepted a write to the same counter")
	}
	m.counters[i] += int64(ran)
}

// handleRequest runs a request of the migrator, and injects the fault if this is request number failAt.
func (m *migrationFixture) handleRequest(ctx context.Context, canDelay bool, do func()) error {
	m.writeOnce()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if m.skipsCopy && m.d.Migrations[0].State == metadata.MigrationCopying {
		if do(); m.d.Migrations[0].State == metadata.MigrationCopying {
			return nil
		}
		do = func() {} // the request that commits is the first to count
	}
	m.requests++
	delayed := m.delayed
	m.delayed = nil
	defer func() {
		if delayed != nil {
			delayed()
		}
	}()
	if m.requests != m.failAt {
		do()
		return nil
	}
	m.fired = true
	switch fault := m.fault; {
	case fault == requestRejected:
		return errInjected
	case fault == requestDelayed && canDelay:
		m.delayed = do
		return raftfsm.ErrIndeterminate
	case fault == replyLost || fault == requestDelayed:
		do()
		return raftfsm.ErrIndeterminate
	case fault == crashAfter:
		do()
		fallthrough
	case fault == crashBefore:
		m.crash(errInjected)
		return errInjected
	case fault == cancelBefore:
		if d, err := (metadata.CancelMigration{Migration: m.d.Migrations[0].ID}).Apply(m.d); err == nil {
			m.d, m.canceled = d, true
		}
	case fault == pauseBefore:
		if d, err := (metadata.PauseMigration{Migration: m.d.Migrations[0].ID}).Apply(m.d); err == nil {
			m.d = d
		}
	case fault == flushTarget:
		m.flushTarget()
	}
	do()
	return nil
}

// flushTarget runs FLUSHALL on the target, and resets the expected counters that it owns.
func (m *migrationFixture) flushTarget() {
	for i := range m.counters {
		if m.shards[1].e.SlotState(keyspace.Slot([]byte("counter"+strconv.Itoa(i)))) == keyspace.Owned {
			m.counters[i] = 0
		}
	}
	m.shards[1].apply(clustertest.Args("FLUSHALL"))
}

// Propose implements ShardLog.
func (s *fixtureShard) Propose(ctx context.Context, commands [][][]byte) (replies []control.LogReply, err error) {
	err = s.m.handleRequest(ctx, s.target, func() { replies = s.apply(commands...) })
	return replies, err
}

// View implements MigrationMetadata.
func (m *migrationFixture) View() *metadata.View { d := m.d; return metadata.NewView(&d) }

// Do implements MigrationMetadata.
func (m *migrationFixture) Do(ctx context.Context, o metadata.Op) (v *metadata.View, err error) {
	asked := m.handleRequest(ctx, false, func() {
		var d metadata.Cluster
		if d, err = o.Apply(m.d); err == nil {
			m.d = d
			v = m.View()
		}
	})
	return v, errors.Join(asked, err)
}

// runMigrator runs one migrator until it finishes or fails.
func (m *migrationFixture) runMigrator() error { return m.runMigratorWith(m) }

func (m *migrationFixture) runMigratorWith(d MigrationMetadata) error {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	m.crash = cancel
	g := NewMigrator(MigratorOptions{
		Metadata: d, Source: m.shards[0], ExportIn: m.shards[0].e.SlotExportIn, Seed: m.shards[0].e.Keys().Seed,
		Target: func(uint32) control.ShardLog { return m.shards[1] }, Part: 120, Entry: 400, Few: 4,
	})
	return g.Run(ctx, m.d.Migrations[0].ID)
}

// runToCompletion restarts the migrator until the migration has ended.
func (m *migrationFixture) runToCompletion() {
	m.t.Helper()
	var err error
	for range 12 {
		if len(m.d.Migrations) == 0 {
			return
		}
		if m.d.Migrations[0].Paused && errors.Is(err, ErrPaused) {
			m.d = clustertest.MustApply(m.t, m.d, metadata.ResumeMigration{Migration: m.d.Migrations[0].ID})
		}
		err = m.runMigrator()
	}
	if len(m.d.Migrations) > 0 {
		m.t.Fatalf("the migration does not end: %+v: %v", m.d.Migrations, err)
	}
}

// check verifies that each counter has the expected value and is served only by its owner, and that no slot is left in a transitional
// state.
func (m *migrationFixture) check() {
	m.t.Helper()
	for range 2 * len(m.counters) {
		m.writeOnce()
	}
	for i, want := range m.counters {
		key := "counter" + strconv.Itoa(i)
		owner := clustertest.OwnerOf(&m.d, keyspace.Slot([]byte(key)))
		for j, s := range m.shards {
			r := s.apply(clustertest.Args("INCRBY", key, "0"))[0]
			switch {
			case uint32(j+1) != owner && r.Error == "":
				m.t.Fatalf("shard %d has %s, which shard %d owns", j+1, key, owner)
			case uint32(j+1) == owner && (r.Error != "" || r.FirstNumber() != want):
				m.t.Fatalf("%s is %v %q, want %d", key, r.Numbers, r.Error, want)
			}
		}
	}
	if m.canceled == (clustertest.OwnerOf(&m.d, 0) == 2) {
		m.t.Fatalf("canceled: %v; shard %d owns slot 0", m.canceled, clustertest.OwnerOf(&m.d, 0))
	}
	for _, s := range m.shards {
		slots := s.e.Keys().Slots()
		for slot := range uint16(metadata.Slots) {
			if n := slots.State(slot); n != keyspace.Owned && n != keyspace.Foreign {
				m.t.Fatalf("slot %d is still %v after the migration", slot, n)
			}
		}
	}
}

// TestMigrationSurvivesFailures injects each kind of failure at each step. The migration must end with no increment lost or
// duplicated.
func TestMigrationSurvivesFailures(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	baseline := newMigrationFixture(t)
	baseline.runToCompletion()
	baseline.check()
	t.Log("requests without failures:", baseline.requests)
	for fault := range numFailures {
		t.Run(fmt.Sprint(fault), func(t *testing.T) {
			for at := 1; ; at++ {
				if at > 20 && at < baseline.requests-25 && at%(7*long.RaceFactor) != 0 {
					continue
				}
				if !long.All() && (at+int(fault))%long.Shrink(3, 13) != 0 { // each step still meets several kinds of failure
					continue
				}
				fired := false
				if !t.Run(fmt.Sprint(at), func(t *testing.T) { // a subtest, so that its engines are closed early
					m := newMigrationFixture(t)
					m.fault, m.failAt = fault, at
					m.runToCompletion()
					m.check()
					fired = m.fired
				}) || !fired {
					return
				}
			}
		})
	}
}

// deleteAtFreezeShard deletes a large set just before the slots are frozen, and counts freezes and seals.
type deleteAtFreezeShard struct {
	*fixtureShard
	freezes, seals int
}

func (s *deleteAtFreezeShard) Propose(ctx context.Context, commands [][][]byte) ([]control.LogReply, error) {
	for _, args := range commands {
		switch string(args[1]) {
		case command.SlotsFreeze:
			s.freezes++
			s.apply(clustertest.Args("DEL", "{counter1}huge"))
		case command.SlotsSeal:
			s.seals++
		}
	}
	return s.fixtureShard.Propose(ctx, commands)
}

// TestMigrationRetriesSealAfterLargeDeletion checks that if the final changes delete more than one log entry can, the seal sent with
// them is repeated after the target has finished deleting.
func TestMigrationRetriesSealAfterLargeDeletion(t *testing.T) {
	m := newMigrationFixture(t)
	huge := clustertest.Args("SADD", "{counter1}huge")
	for i := range 30_000 {
		huge = append(huge, fmt.Appendf(nil, "%0700d", i))
	}
	source, target := &deleteAtFreezeShard{fixtureShard: m.shards[0]}, &deleteAtFreezeShard{fixtureShard: m.shards[1]}
	source.apply(huge)
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	m.crash = cancel
	g := NewMigrator(MigratorOptions{
		Metadata: m, Source: source, ExportIn: m.shards[0].e.SlotExportIn, Seed: m.shards[0].e.Keys().Seed,
		Target: func(uint32) control.ShardLog { return target },
	})
	if err := g.Run(ctx, m.d.Migrations[0].ID); err != nil {
		t.Fatal(err)
	}
	if source.freezes != 1 || target.seals != 2 {
		t.Fatalf("%d freezes, %d seals", source.freezes, target.seals)
	}
	m.check()
	if r := target.apply(clustertest.Args("SCARD", "{counter1}huge"))[0]; r.Error != "" || r.FirstNumber() != 0 {
		t.Fatalf("the deleted set exists on the target: %+v", r)
	}
}

// TestRecoveryWithoutTargetUnfreezesSource recovers a cluster that lost the target of a committed migration, and checks that the
// source serves its frozen slots again.
func TestRecoveryWithoutTargetUnfreezesSource(t *testing.T) {
	m := newMigrationFixture(t)
	one := m.d.Migrations[0]
	m.shards[0].apply(command.SlotsArgs(command.SlotsFreeze, one.ID, 1, one.Slots))
	m.d = clustertest.MustApply(t, m.d, metadata.AttemptMigration{Migration: one.ID}, metadata.OwnMigration{Migration: one.ID, Attempt: 1})
	for i := range m.counters { // the target's own counters are lost
		if keyspace.Slot([]byte("counter"+strconv.Itoa(i))) >= 8192 {
			m.counters[i] = 0
		}
	}
	m.shards[1].apply(clustertest.Args("FLUSHALL"))
	m.d = clustertest.MustApply(t, m.d, metadata.Recover{ClusterID: strings.Repeat("a", 40), Self: clustertest.ID(1), Held: []uint32{1}}, metadata.SetBorn{Shard: 2, Node: clustertest.ID(1)})
	m.canceled = true
	m.runToCompletion()
	m.check()
}

// TestRecoveryEndsMigrations crashes a committed migration at each step, and recovers the cluster with only the source or only the
// target. The migration must end, and the surviving shard must keep the data of the slots that it owns.
func TestRecoveryEndsMigrations(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	for held := 1; held <= 2; held++ {
		seen := map[metadata.MigrationState]int{}
		for at := 1; ; at++ {
			m := newMigrationFixture(t)
			m.failAt, m.fault, m.skipsCopy = at, crashAfter, true
			_ = m.runMigrator()
			if len(m.d.Migrations) == 0 {
				break
			}
			state := m.d.Migrations[0].State
			m.skipsCopy = false
			seen[state]++
			lost := 2 - held // index of the lost shard
			m.d = clustertest.MustApply(t, m.d, metadata.Recover{ClusterID: strings.Repeat("a", 40), Self: clustertest.ID(1), Held: []uint32{uint32(held)}})
			m.bootstrapShard(lost)
			m.d = clustertest.MustApply(t, m.d, metadata.SetBorn{Shard: uint32(lost + 1), Node: clustertest.ID(1)})
			for i := range m.counters {
				if clustertest.OwnerOf(&m.d, keyspace.Slot([]byte("counter"+strconv.Itoa(i)))) == uint32(lost+1) {
					m.counters[i] = 0
				}
			}
			m.failAt, m.canceled = 0, state == metadata.MigrationOwned && lost == 1
			m.runToCompletion()
			m.check()
		}
		if seen[metadata.MigrationOwned] < 2 || seen[metadata.MigrationFlipped] < 2 {
			t.Errorf("with shard %d: %v", held, seen)
		}
	}
}

// leaderlessMeta is a MigrationMetadata that fails one operation, as if the meta group had lost its leader.
type leaderlessMeta struct {
	*migrationFixture
	failOp metadata.Op
	err    error
}

func (l leaderlessMeta) Do(ctx context.Context, o metadata.Op) (*metadata.View, error) {
	if o != l.failOp {
		return l.migrationFixture.Do(ctx, o)
	}
	if _, limited := ctx.Deadline(); o != (metadata.Look{}) && !limited {
		l.t.Errorf("%T has no deadline while the slots are frozen", o)
	}
	return nil, l.err
}

// TestMigrationUnfreezesWithoutMetaLeader checks that slots do not stay frozen when the meta group has no leader, unless their
// ownership may have passed to the target.
func TestMigrationUnfreezesWithoutMetaLeader(t *testing.T) {
	own := metadata.OwnMigration{Migration: 1, Attempt: 1}
	for _, c := range []struct {
		from metadata.Op
		err  error
		want keyspace.SlotState
	}{
		{metadata.Look{}, control.ErrNoLeader, keyspace.Owned},
		{own, control.ErrNoLeader, keyspace.Owned},
		{own, metadata.Refuse("no"), keyspace.Owned},
		{own, raftfsm.ErrIndeterminate, keyspace.Frozen},
	} {
		m := newMigrationFixture(t)
		err := m.runMigratorWith(leaderlessMeta{m, c.from, c.err})
		if got := m.shards[0].e.Keys().Slots().State(0); !errors.Is(err, c.err) || got != c.want {
			t.Errorf("%T: %v: the slots are %v, want %v; the migrator returned %v", c.from, c.err, got, c.want, err)
		}
		m.runToCompletion()
		m.check()
	}
}

// busyLog is a target that rejects the commands selected by busy with ErrBusy.
type busyLog struct {
	*fixtureShard
	busy func(args [][]byte) bool
}

func (s *busyLog) Propose(ctx context.Context, commands [][][]byte) ([]control.LogReply, error) {
	if slices.ContainsFunc(commands, s.busy) {
		return nil, control.Busy("it has one of three voters")
	}
	return s.fixtureShard.Propose(ctx, commands)
}

// TestMigrationWaitsForABusyTarget checks that a migration retries a busy target, reports the reason and can be paused. While slots
// are frozen, it fails immediately instead.
func TestMigrationWaitsForABusyTarget(t *testing.T) {
	m := newMigrationFixture(t)
	id := m.d.Migrations[0].ID
	target := &busyLog{fixtureShard: m.shards[1]}
	g := NewMigrator(MigratorOptions{
		Metadata: m, Source: m.shards[0], ExportIn: m.shards[0].e.SlotExportIn, Seed: m.shards[0].e.Keys().Seed,
		Target: func(uint32) control.ShardLog { return target },
	})
	run := func(busy func(args [][]byte) bool) error {
		ctx, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)
		m.crash, target.busy = cancel, busy
		return g.Run(ctx, id)
	}
	attempts := 0
	begins := func(args [][]byte) bool { _, b := command.BeginsImport(args); return b }
	err := run(func(args [][]byte) bool {
		if !begins(args) {
			return false
		}
		if attempts++; attempts == 2 && g.Waits() == "it has one of three voters" {
			m.d = clustertest.MustApply(t, m.d, metadata.PauseMigration{Migration: id})
		}
		return true
	})
	if !errors.Is(err, ErrPaused) || attempts != 2 {
		t.Fatalf("%d attempts: %v", attempts, err)
	}
	m.d = clustertest.MustApply(t, m.d, metadata.ResumeMigration{Migration: id})
	if err := run(func(args [][]byte) bool { return string(args[1]) == command.SlotsSeal }); !errors.Is(err, control.ErrBusy) {
		t.Fatal(err)
	}
	if s := m.shards[0].e.SlotState(0); s != keyspace.Owned {
		t.Fatalf("slot 0 is %v", s)
	}
	waits := map[bool]int{}
	err = run(func(args [][]byte) bool {
		if !begins(args) && !command.Imports(args) {
			return false
		}
		waits[begins(args)]++
		return waits[begins(args)] == 1
	})
	if err != nil || len(waits) != 2 {
		t.Fatal(waits, err)
	}
	m.check()
}

// TestShardNeedsVotersToReceiveSlots checks that a shard with too few voters receives no slots, unless it is pinned or the migration
// is already committed.
func TestShardNeedsVotersToReceiveSlots(t *testing.T) {
	d := clustertest.MustApply(t, clustertest.OneNode(t, 2, 3), metadata.Join{Node: clustertest.Node(2, "")}, metadata.Join{Node: clustertest.Node(3, "")}, metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 6000}}})
	one := d.Migrations[0].ID
	for voters, want := range []bool{false, false, true, true} {
		if err := Receives(&d, one, 2, voters); (err == nil) != want || err != nil && !errors.Is(err, control.ErrBusy) {
			t.Errorf("%d voters: %v", voters, err)
		}
	}
	if Receives(&d, one+1, 2, 3) == nil {
		t.Error("slots of an unknown migration were accepted")
	}
	pinned := d.Clone()
	pinned.Shard(2).Pinned = true
	if err := Receives(&pinned, one, 2, 1); err != nil {
		t.Error(err)
	}
	decided := clustertest.MustApply(t, d, metadata.AttemptMigration{Migration: one}, metadata.OwnMigration{Migration: one, Attempt: 1})
	if err := Receives(&decided, one, 2, 1); err != nil {
		t.Error(err)
	}
}

// rewritingShard overwrites large values on the source during the first imports, and counts the bytes imported while the slots are
// frozen.
type rewritingShard struct {
	*fixtureShard
	source              *fixtureShard
	rounds, frozenBytes int // rewrites left; bytes imported while frozen
	frozen              bool
}

func (s *rewritingShard) Propose(ctx context.Context, commands [][][]byte) ([]control.LogReply, error) {
	for _, args := range commands {
		switch {
		case string(args[1]) == command.SlotsFreeze:
			s.frozen = true
		case command.Imports(args) && s.frozen:
			s.frozenBytes += len(args[5])
		case command.Imports(args) && s.rounds > 0:
			s.rounds--
			for i := range 200 {
				s.source.apply(clustertest.Args("SET", fmt.Sprintf("{counter1}big%d", i), strings.Repeat(strconv.Itoa(s.rounds), 10_000)))
			}
		}
	}
	return s.fixtureShard.Propose(ctx, commands)
}

// TestMigrationFreezesOnlyWithSmallBacklog checks that slots are not frozen while the backlog has few records but many bytes.
func TestMigrationFreezesOnlyWithSmallBacklog(t *testing.T) {
	m := newMigrationFixture(t)
	target := &rewritingShard{fixtureShard: m.shards[1], source: m.shards[0], rounds: 40}
	source := &rewritingShard{fixtureShard: m.shards[0]}
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	m.crash = cancel
	g := NewMigrator(MigratorOptions{
		Metadata: m, Source: &freezeNotifier{source, target}, ExportIn: m.shards[0].e.SlotExportIn, Seed: m.shards[0].e.Keys().Seed,
		Target: func(uint32) control.ShardLog { return target }, Little: 100 << 10,
	})
	if err := g.Run(ctx, m.d.Migrations[0].ID); err != nil {
		t.Fatal(err)
	}
	if target.rounds > 0 || target.frozenBytes > 200<<10 {
		t.Fatalf("%d rounds are left; %d bytes were sent while the slots were frozen", target.rounds, target.frozenBytes)
	}
	m.check()
}

// freezeNotifier is a source that notifies the target when the slots are frozen.
type freezeNotifier struct{ source, target *rewritingShard }

func (s *freezeNotifier) Propose(ctx context.Context, commands [][][]byte) ([]control.LogReply, error) {
	replies, err := s.source.Propose(ctx, commands)
	s.target.frozen = s.source.frozen
	return replies, err
}
