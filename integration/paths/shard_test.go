package paths

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/resp"
)

// All requests have the same position and time, which follow those of the setup.
const (
	setupIndex   = 1
	requestIndex = 2
	requestTime  = 1_800_000_000_000
	setupTime    = requestTime - 5000
)

// shard is an engine whose checkpoint has the keys of one representation.
type shard struct {
	*engine.Engine
	t          *testing.T
	setupLevel uint8
	stored     uint64 // the digest of the checkpoint
	isIntact   bool   // all of the checkpoint is resident, and unchanged
	seconds    uint32 // the recency clock
	seeds      uint64 // the number of seeds that runs outside the log have taken
	changes    changeLog
}

func openShard(t *testing.T, r *representation) *shard {
	t.Helper()
	var ticks atomic.Int64
	log := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{
		Store: store.Options{FS: vfs.NewMem(), Dir: "db", Logger: log}, Random: func() uint64 { return 1 }, Reserve: 1 << 30,
		Clock: func() time.Duration { return time.Duration(ticks.Add(1)) * time.Millisecond }, // on a slow disk, scripts get more trials
	})
	s := &shard{Engine: e, t: t, setupLevel: r.level}
	s.check(err)
	t.Cleanup(func() { s.check(e.Close()) })
	if replies := s.apply(append(r.setup(), marker, []string{"FUNCTION", "LOAD", library})...); replies.Errors() > 0 {
		t.Fatalf("the setup has failed: %.500q", replies.Buf)
	}
	if large := e.Keys().AnyLarge(storedKeys[:1]); large != r.large {
		t.Fatalf("the value has nodes or pieces: %t, want %t", large, r.large)
	}
	checkpoint, err := e.BeginCheckpoint()
	s.check(err)
	s.check(checkpoint.Commit(setupIndex, 1, nil, 0))
	s.stored, s.setupLevel = s.digest(), 0
	e.Keys().Listen(^keyspace.Class(0), &s.changes)
	e.Keys().Observe(&s.changes)
	return s
}

func (s *shard) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// digest covers the libraries, the keys that calls name, and the number of all keys. Engine.Digest would take most of the test's
// time, because it visits every database.
func (s *shard) digest() uint64 {
	var out resp.Writer
	for _, l := range s.Keys().Libraries().All() {
		out.Buf = append(out.Buf, l.Source...)
	}
	_, err := s.Keys().DetachWith(keyspace.DetachOptions{Whole: true, Now: requestTime}, func(tx *keyspace.Tx) {
		tx.SetNoTouch(true)
		for _, db := range []int{0, 1} {
			tx.Again(keyspace.Detached, db)
			out.Int(tx.Len(db))
			for _, key := range []string{firstKey, secondKey, newKey, "result"} {
				writeKey(tx, key, &out)
			}
		}
	})
	s.check(err)
	return xxh3.Hash(out.Buf)
}

func writeKey(tx *keyspace.Tx, key string, out *resp.Writer) {
	dump := argsOf([]string{"DUMP", key})
	e, _ := tx.Peek(tx.DB(), dump[1])
	out.Buf = fmt.Append(out.Buf, e.Kind, e.Expire, tx.Note(tx.DB(), dump[1]))
	if e.Kind.IsWhole() {
		out.Bulk(tx.Whole(tx.DB(), dump[1], e))
	} else {
		command.Lookup(dump[0]).Do(tx, dump, out)
	}
}

func databaseOf(words []string) int {
	if slices.Equal(words, marker) {
		return markerDB
	}
	return 0
}

// apply runs each command in an entry of its own, before the time of requests.
func (s *shard) apply(commands ...[]string) *resp.Writer {
	out := &resp.Writer{}
	for _, words := range commands {
		b := &engine.Batch{Replies: lastReply{0, out}}
		desc, args := command.ForLog(command.Lookup([]byte(words[0])), argsOf(words))
		b.Add(engine.Call{Descriptor: desc, DB: databaseOf(words), Local: desc.Resolve(args).IsRead()}, args)
		s.check(s.Apply(setupIndex, 1, b.Seal(engine.Header{Clock: setupTime, Level: s.setupLevel}), b))
	}
	return out
}

// changeLog records the notifications of a shard, except those of the marker.
type changeLog struct {
	events   []string
	misses   []string
	modified map[string]bool // as WATCH and client-side caches see it
}

func (*changeLog) SubkeysChanged(int, []byte, keyspace.Event, [][]byte) {}

func (l *changeLog) Happened(db int, key []byte, e keyspace.Event) {
	switch {
	case e == keyspace.Missed:
		l.misses = append(l.misses, string(key))
	case db != markerDB:
		l.events = append(l.events, fmt.Sprintf("%s %d/%s", e.Name, db, key))
	}
}

func (l *changeLog) Touched(db int, key []byte) {
	if db != markerDB && l.modified != nil {
		l.modified[fmt.Sprintf("%d/%s", db, key)] = true
	}
}

func (l *changeLog) Reaped(db int, key []byte)           { l.Touched(db, key) }
func (l *changeLog) Flushing(db int, _ keyspace.Look)    { l.Touched(db, nil) }
func (l *changeLog) Swapping(db, _ int, _ keyspace.Look) { l.Touched(db, nil) }

// combination is one point of the test's matrix.
type combination struct {
	call      call
	form      *form
	residency *residency
	path      *enginePath
	seed      uint64 // of the request and its entry; not 0
	delay     int64  // of its entry after requestTime, in milliseconds
}

func (c combination) staysResident() bool { return c.residency == resident && !c.path.evicts }

func (c combination) String() string {
	return fmt.Sprintf("%v %s, %s, %s, seed %d", c.call, c.form.name, c.residency.name, c.path.name, c.seed)
}

// run is the execution of one combination.
type run struct {
	*shard
	combination
	request    engine.Call
	flags      command.Flags // of all its commands
	out        resp.Writer
	ranInApply bool
}

func (s *shard) newRun(c combination) *run {
	r := &run{shard: s, combination: c, request: engine.Call{Seed: c.seed}}
	commands := c.form.commands(c.call)
	exec := command.BeginExec(command.Guard{}, len(commands))
	for _, words := range commands {
		r.flags |= newCall(words...).desc.Flags
		r.request.Descriptor, r.request.Args = command.ForLog(command.Lookup([]byte(words[0])), argsOf(words))
		exec = command.AppendNested(exec, databaseOf(words), r.request.Args)
	}
	if c.form.transaction {
		r.request.Descriptor, r.request.Args = command.Exec(), exec
	}
	return r
}

func (r *run) discardReply() { r.out = resp.Writer{} }

// nextSeed returns a seed that no earlier run has had.
func (r *run) nextSeed() uint64 {
	r.seeds++
	return r.seeds << 32
}

// timeOutsideLog returns the time of a run that precedes the request's entry. Only scripts get an earlier one, because the replies
// of other commands may have it.
func (r *run) timeOutsideLog() int64 {
	if r.call.desc.Flags&command.RunsScript != 0 {
		return requestTime - 1000
	}
	return requestTime
}

// execute returns the shard to its checkpoint, and runs the combination.
func (r *run) execute() outcome {
	defer func() {
		if cause := recover(); cause != nil {
			r.t.Errorf("%v has panicked", r.combination)
			panic(cause)
		}
	}()
	if !r.isIntact || r.residency != resident {
		r.check(r.Rollback())
		r.residency.prepare(r.shard)
	}
	if r.residency == resident {
		r.apply([]string{"TOUCH", firstKey, secondKey})
	}
	r.seconds += 2
	r.Keys().SetRecencyClock(r.seconds)
	r.Keys().ResetColdReads()
	r.changes = changeLog{modified: map[string]bool{}}
	r.path.run(r)

	o := outcome{reply: string(r.out.Buf), digest: r.stored, coldReads: r.Keys().ColdReads(), countsEffort: r.ranInApply}
	if r.form.unwrap != nil {
		o.reply, o.steps = r.form.unwrap(o.reply)
	}
	hits, misses := r.out.TakeLookups()
	for _, m := range r.out.TakeMissed() {
		r.changes.misses = append(r.changes.misses, string(m.Key))
	}
	o.hits, o.misses = hits, misses
	o.lookups = fmt.Sprintf("%d hits, %d misses, events for %q", hits, misses, r.changes.misses)
	o.notifications = fmt.Sprintf("%q, modified %q", r.changes.events, slices.Sorted(maps.Keys(r.changes.modified)))
	o.accessed = r.accessedKeys()
	if r.ranInApply && r.writes() {
		o.digest = r.digest()
	}
	r.isIntact = r.staysResident() && o.digest == r.stored && len(r.changes.modified) == 0 && r.delay == 0
	return o
}

// accessedKeys lists the resident keys that have been used in the current second.
func (s *shard) accessedKeys() string {
	s.Keys().RLock()
	defer s.Keys().RUnlock()
	var tx keyspace.Tx
	tx.Begin(s.Keys(), keyspace.Reading, 0, requestTime, 0)
	var accessed []string
	for _, k := range storedKeys {
		if idle, _, ok := tx.Recency(k.DB, k.Key); ok && idle == 0 {
			accessed = append(accessed, string(k.Key))
		}
	}
	return strings.Join(accessed, " ")
}
