package engine

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

var allSlots = []keyspace.SlotRange{{From: 0, To: keyspace.SlotCount - 1}}

// TestDatabasesMigrateSeparately is like TestSlotsMove. It moves database 1, spreads database 0, and moves database 1 back.
func TestDatabasesMigrateSeparately(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	for _, seed := range long.Or([]uint64{0, 1, 2, 3}, []uint64{1}) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := newMigrationTest(t, seed)
			m.flushes = seed%2 == 1
			someSlots, isSome := m.ranges, m.moves
			migrate := func(id uint64, db int, ranges []keyspace.SlotRange, onTarget func(db int, slot uint16) bool) {
				m.source.named, m.target.named = keyspace.DatabasesOf(db), keyspace.DatabasesOf(db)
				m.ranges, m.moves = ranges, onTarget
				m.migrate(id)
				m.load(100)
				m.source.commit()
				m.source.crash(m.r)
				m.target.crash(m.r)
				m.check()
			}
			m.load(long.Shrink(long.Or(4000, 1000), 200) / long.RaceFactor)
			migrate(1, 1, allSlots, func(db int, _ uint16) bool { return db == 1 })
			migrate(2, 0, someSlots, func(db int, slot uint16) bool { return db == 1 || db == 0 && isSome(db, slot) })
			m.source, m.target = m.target, m.source
			migrate(3, 1, allSlots, func(db int, slot uint16) bool { return db != 0 || !isSome(db, slot) })
			for _, s := range []*shard{m.source, m.target, m.model} {
				s.close()
			}
		})
	}
}

// databaseMove moves a database as a whole between two shards, step by step.
type databaseMove struct {
	t        *testing.T
	from, to *shard
	id       uint64
	export   *keyspace.SlotExport
	entries  uint64
}

func newShardPair(t *testing.T) (first, second *shard) {
	first, second = newShard(t, "first"), newShard(t, "second")
	t.Cleanup(func() { first.close(); second.close() })
	expectReply(t, second.slots(command.SlotsDisown, 0, 0, allSlots), "+OK")
	return first, second
}

func expectReply(t *testing.T, got, wantPrefix string) {
	t.Helper()
	if !strings.HasPrefix(got, wantPrefix) {
		t.Fatalf("got %q, want %q", got, wantPrefix)
	}
}

func beginDatabaseMove(t *testing.T, from, to *shard, id uint64, db int) *databaseMove {
	from.named, to.named = keyspace.DatabasesOf(db), keyspace.DatabasesOf(db)
	m := &databaseMove{t: t, from: from, to: to, id: id}
	m.step(to, command.SlotsBeginImport)
	m.export = from.SlotExportIn(from.named, allSlots)
	for more := true; more; {
		parts, again, err := m.export.Next(1 << 20)
		m.send(parts, err)
		more = again
	}
	return m
}

func (m *databaseMove) step(s *shard, step string) {
	m.t.Helper()
	expectReply(m.t, s.slots(step, m.id, 1, allSlots), "+OK")
}

func (m *databaseMove) send(parts [][]byte, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
	for _, p := range parts {
		m.entries++
		head := keyspace.ImportHead{Migration: m.id, Attempt: 1, Entry: m.entries, Seed: m.from.Keys().Seed()}
		expectReply(m.t, m.to.at(1, 0, command.ImportArgs(head, p)), ":0")
	}
}

func (m *databaseMove) finish() {
	m.t.Helper()
	m.step(m.from, command.SlotsFreeze)
	m.send(m.export.Changes(1000, 1<<20))
	m.export.Close()
	m.step(m.to, command.SlotsSeal)
	m.step(m.to, command.SlotsOwn)
	m.step(m.from, command.SlotsDisown)
	for m.from.slots(command.SlotsDrop, m.id, 1, allSlots) != ":0" {
	}
}

func TestMoveOfADatabaseLeavesOthersAlone(t *testing.T) {
	first, second := newShardPair(t)
	for db := range 3 {
		first.at(1, db, byteArgs("SET", "k", fmt.Sprint(db)))
	}
	beginDatabaseMove(t, first, second, 1, 2).finish()
	m := beginDatabaseMove(t, first, second, 2, 1)
	m.step(first, command.SlotsFreeze)
	expectReply(t, first.at(1, 0, byteArgs("FLUSHDB")), "+OK")
	expectReply(t, second.at(1, 2, byteArgs("EVAL", "return redis.call('FLUSHDB')", "0")), "+OK")
	expectReply(t, first.at(1, 0, byteArgs("FLUSHALL")), "-"+RefusalCode)
	m.finish() // the flushes have restarted neither the export nor the import
	expectReply(t, second.at(1, 1, byteArgs("GET", "k")), "$1")
}

func TestShardRefusesCommandsOfDatabasesThatItLacks(t *testing.T) {
	first, second := newShardPair(t)
	first.at(1, 0, byteArgs("SET", "k", "0"))
	beginDatabaseMove(t, first, second, 1, 1).finish()
	first.commit()
	first.crash(rand.New(rand.NewPCG(1, 1)))
	for _, args := range [][]string{{"GET", "k"}, {"DBSIZE"}, {"KEYS", "*"}, {"SCAN", "0"}, {"RANDOMKEY"}, {"FLUSHDB"}, {"EVAL", "return 1", "0"}} {
		expectReply(t, first.at(1, 1, byteArgs(args...)), "-"+RefusalCode)
		if got := second.at(1, 1, byteArgs(args...)); strings.HasPrefix(got, "-") {
			t.Errorf("%q on the database's shard: %s", args, got)
		}
	}
	for _, args := range [][]string{
		{"MOVE", "k", "1"}, {"COPY", "k", "k", "DB", "1"}, {"SWAPDB", "0", "1"},
		{"EVAL", "redis.call('SELECT', 1) return redis.call('SET', 'k', 1)", "0"},
	} {
		expectReply(t, first.at(1, 0, byteArgs(args...)), "-CROSSSLOT Databases 0 and 1")
	}
	expectReply(t, first.at(1, 0, byteArgs("EVAL", "return redis.call('FLUSHALL')", "0")), "-ERR This command is not allowed from script")
	expectReply(t, first.at(1, 0, byteArgs("SWAPDB", "0", "2")), "+OK")
	expectReply(t, first.at(1, 2, byteArgs("GET", "k")), "$0")
}

func TestScriptsOfASpreadDatabaseStayInOneSlot(t *testing.T) {
	s, _ := newShardPair(t)
	s.named = keyspace.DatabasesOf(1)
	expectReply(t, s.slots(command.SlotsDisown, 0, 0, []keyspace.SlotRange{{From: 0, To: 0}}), "+OK")
	const script = "return redis.call('INCR', ARGV[1])"
	expectReply(t, s.at(1, 1, byteArgs("EVAL", script, "1", "a", "{a}b")), ":1")
	expectReply(t, s.at(1, 1, byteArgs("EVAL", script, "1", "a", "b")), "-CROSSSLOT Database 1 is spread")
	expectReply(t, s.at(1, 1, byteArgs("EVAL", script, "0", "b")), "-CROSSSLOT Database 1 is spread")
	expectReply(t, s.at(1, 0, byteArgs("EVAL", script, "1", "a", "b")), ":1")
}

// effectLog implements command.Effects.
type effectLog struct {
	effects []string
	lost    error
}

func (l *effectLog) Effect(_ int, args ...[]byte) { l.effects = append(l.effects, string(args[0])) }
func (l *effectLog) Applied()                     {}
func (l *effectLog) Lost(err error)               { l.lost = err }

func TestMoveOfADatabaseDoesNotFlushARedisReplica(t *testing.T) {
	first, second := newShardPair(t)
	first.at(1, 1, byteArgs("SET", "k", "v"))
	var log effectLog
	defer first.Keys().Observe(command.NewRecording(first.Keys(), &log))()
	beginDatabaseMove(t, first, second, 1, 1).finish()
	if len(log.effects) > 0 || log.lost == nil {
		t.Errorf("the replica gets %q and the error %v, want only an error", log.effects, log.lost)
	}
}

func TestFeedKeepsItsStreamWhenItsDatabaseMoves(t *testing.T) {
	first, second := newShardPair(t)
	feed := keyspace.FeedDefinition{Name: "changes", DB: 1, Prefixes: []string{""}, Classes: keyspace.ClassString, MaxValue: 100, MaxLen: 100}
	expectReply(t, first.at(1, 0, [][]byte{[]byte(command.CreateFeed), feed.Encode()}), ":1")
	from, to := first, second
	for i := range uint64(3) {
		m := beginDatabaseMove(t, from, to, i+1, 1)
		from.at(1, 1, byteArgs("INCR", "k"))
		m.step(from, command.SlotsFreeze)
		m.step(from, command.SlotsThaw)
		m.finish()
		to.at(1, 1, byteArgs("INCR", "k"))
		expectReply(t, to.at(1, 1, byteArgs("XLEN", "changes")), fmt.Sprint(":", 2*(i+1)))
		expectReply(t, to.at(1, 1, byteArgs("DBSIZE")), ":2")
		from, to = to, from
	}
}

func TestAChangeOfFunctionsRestartsTheCopyOfADatabase(t *testing.T) {
	from, to := newShardPair(t)
	load := func(name string) {
		source := fmt.Sprintf("#!lua name=%[1]s\nredis.register_function('%[1]s', function() end)", name)
		expectReply(t, from.at(1, 0, append(bytes.Fields([]byte("FUNCTION LOAD REPLACE")), []byte(source))), "$")
	}
	load("old")
	m := beginDatabaseMove(t, from, to, 1, 1)
	defer m.export.Close()
	load("old")
	if _, err := m.export.Changed(); err != nil {
		t.Fatalf("after the same library was loaded again: %v", err)
	}
	expectReply(t, from.at(1, 0, bytes.Fields([]byte("FUNCTION DELETE old"))), "+OK")
	load("new")
	if _, err := m.export.Changed(); !errors.Is(err, keyspace.ErrExportLost) {
		t.Fatalf("after a change: got %v, want a lost export", err)
	}
	beginDatabaseMove(t, from, to, 2, 2).finish()
	if all := to.Keys().Libraries().All(); len(all) != 1 || all[0].Name != "new" {
		t.Errorf("the target has %d libraries, want only the new one", len(all))
	}
}
