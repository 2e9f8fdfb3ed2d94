package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	lua "github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/long"
)

// generator makes entries of random commands.
type generator struct {
	r        *rand.Rand
	clock    int64
	keys     int
	scripts  bool // some commands run in scripts
	long     bool // some collections grow long, and are trimmed
	portable bool // generate only commands that Redis has
	short    bool // most entries have only commands that replay may defer
	latest   bool // generate only commands that Redis 7 lacks
	large    bool // generate only small changes and reads of large values
	stores   bool // most commands overwrite, delete or count keys
	drawn    int  // the number of commands generated so far
}

func (g *generator) key() string {
	i := g.r.IntN(g.keys)
	switch i % 5 {
	case 0:
		return fmt.Sprintf("{tag}%d", i) // many in one slot
	case 1:
		return fmt.Sprintf("%0*d", 1+i%300, i)
	}
	return fmt.Sprint("key", i)
}

func (g *generator) db() int {
	if g.r.IntN(3) == 0 {
		return g.r.IntN(keyspace.Databases)
	}
	return g.r.IntN(2)
}

func (g *generator) value() string {
	switch g.r.IntN(20) {
	case 0:
		return strings.Repeat("large", 200+g.r.IntN(3000))
	case 1, 2, 3, 4:
		return fmt.Sprint(g.r.IntN(1000))
	}
	return strings.Repeat(string(rune('a'+g.r.IntN(26))), g.r.IntN(100))
}

func (g *generator) number(n int) string { return fmt.Sprint(g.r.IntN(n)) }

// member returns one of many random members.
func (g *generator) member() string {
	if g.r.IntN(60) == 0 {
		return strings.Repeat(g.number(50), 1+g.r.IntN(700))
	}
	return "member:" + g.number(1500)
}

func (g *generator) many(draw ...func() string) (out []string) {
	for range 1 + g.r.IntN(40) {
		for _, d := range draw {
			out = append(out, d())
		}
	}
	return out
}

// collection returns a random command on a collection. It uses few keys, so that some collections grow large.
func (g *generator) collection() []string {
	i := g.r.IntN(4)
	key := func(kind string) string {
		if i == 0 {
			return "{tag}" + kind
		}
		return kind + fmt.Sprint(i)
	}
	h, s, z, l := key("hash"), key("set"), key("zset"), key("list")
	x := key("stream")
	if g.long && g.r.IntN(4) == 0 {
		return g.addOrTrim(l, x, z)
	}
	if !g.portable && g.r.IntN(8) == 0 {
		return g.documents(key("document"))
	}
	if later := g.r.IntN(20); !g.portable && later < laterKinds {
		draw, kind := g.later(later)
		return draw(key(kind))
	}
	any := []string{h, s, z, l, x}[g.r.IntN(5)]
	if g.r.IntN(5) == 0 {
		return g.stream(x)
	}
	if !g.portable && g.r.IntN(30) == 0 {
		return g.move(l, z, key("list"), key("zset"))
	}
	i = g.r.IntN(4)
	score := func() string { return g.number(200) }
	switch n := g.r.IntN(100); {
	case n < 7:
		return g.fields(h)
	case n < 14:
		return append([]string{"HSET", h}, g.many(g.member, g.value)...)
	case n < 18:
		return append([]string{"HDEL", h}, g.many(g.member)...)
	case n < 20:
		return []string{"HINCRBY", h, "count", "7"}
	case n < 34:
		return append([]string{"SADD", s}, g.many(g.member)...)
	case n < 37:
		return append([]string{"SADD", s}, g.many(score)...)
	case n < 41:
		return append([]string{"SREM", s}, g.many(g.member)...)
	case n < 43 && !g.portable: // a replay of the export would pop other members, if a script ran before
		return []string{"SPOP", s, g.number(30)}
	case n < 46:
		return []string{"SUNIONSTORE", key("set"), s, key("set")}
	case n < 60:
		return append([]string{"ZADD", z}, g.many(score, g.member)...)
	case n < 64:
		return append([]string{"ZREM", z}, g.many(g.member)...)
	case n < 66:
		return []string{"ZREMRANGEBYRANK", z, g.number(60), g.number(200)}
	case n < 68:
		return []string{"ZINTERSTORE", key("zset"), "2", z, s}
	case n < 75:
		return append([]string{"RPUSH", l}, g.many(g.member)...)
	case n < 79:
		return append([]string{"LPUSH", l}, g.many(g.member)...)
	case n < 81:
		return []string{"LTRIM", l, g.number(100), "-" + g.number(50)}
	case n < 83:
		return []string{"LINSERT", l, "BEFORE", g.member(), g.value()}
	case n < 84:
		return []string{"LMPOP", "2", l, key("list"), "LEFT", "COUNT", g.number(90)}
	case n < 86:
		return []string{"RENAME", any, key("other")}
	case n < 88:
		return []string{"RENAME", key("other"), any}
	case n < 90:
		return []string{"COPY", any, key("other"), "REPLACE"}
	case n < 92:
		return []string{"DEL", any, key("other")}
	case n < 93:
		return []string{"SETRANGE", key("long"), g.number(1_200_000), g.value()}
	case n < 94:
		return []string{"PEXPIRE", any, g.number(4000)}
	case n < 95:
		return []string{"HGETALL", h}
	case n < 96:
		return []string{"SMEMBERS", s}
	case n < 97:
		return []string{"ZRANGE", z, "0", "-1", "WITHSCORES"}
	case n < 98:
		return []string{"LRANGE", l, "0", "-1"}
	}
	return []string{"SRANDMEMBER", s, "5"}
}

const laterKinds = 6

// later returns the generator and the key name for the i-th of the types and kinds of TTL that Redis 7 lacks.
func (g *generator) later(i int) (draw func(key string) []string, kind string) {
	switch i {
	case 0:
		return g.filters, "filter"
	case 1:
		return g.counts, "counts"
	case 2:
		return g.tops, "top"
	case 3:
		return g.cuckoos, "cuckoo"
	case 4:
		return g.digests, "digest"
	}
	return g.members, "set"
}

// command returns a random command. Short TTLs make some keys expire during the test.
func (g *generator) command() []string {
	if g.latest {
		return g.latestTypes()
	}
	if g.stores {
		return g.overwriteOrCount()
	}
	if g.large {
		return g.largeValues()
	}
	if g.r.IntN(3) == 0 {
		return g.collection()
	}
	k, other := g.key(), g.key()
	if g.r.IntN(12) == 0 {
		return g.laterStrings(k, other)
	}
	switch n := g.r.IntN(240); {
	case n < 8:
		return g.transaction()
	case n < 16 && g.scripts:
		return g.script()
	case n < 22 && g.scripts:
		return g.function()
	case n < 60:
		return []string{"SET", k, g.value()}
	case n < 70:
		return []string{"SET", k, g.value(), "PX", g.number(3000), "GET"}
	case n < 90:
		return []string{"APPEND", k, g.value()}
	case n < 100:
		return []string{"SETRANGE", k, g.number(3000), g.value()}
	case n < 115:
		return []string{"INCRBY", k, g.number(50)}
	case n < 119:
		return []string{"INCRBYFLOAT", k, "0.5"}
	case n < 127:
		return []string{"PEXPIRE", k, g.number(5000)}
	case n < 131:
		return []string{"PERSIST", k}
	case n < 150:
		return []string{"DEL", k, other}
	case n < 158:
		return []string{"RENAME", k, other}
	case n < 164:
		return []string{"COPY", k, other, "DB", g.number(keyspace.Databases), "REPLACE"}
	case n < 170:
		return []string{"MOVE", k, g.number(keyspace.Databases)}
	case n < 176:
		return []string{"GETDEL", k}
	case n < 182:
		return []string{"MSETNX", k, g.value(), other, g.value()}
	case n < 188:
		return []string{"SETBIT", k, g.number(9000), g.number(2)}
	case n < 192:
		return []string{"BITOP", "XOR", k, other, g.key()}
	case n < 210:
		return []string{"GET", k}
	case n < 216:
		return []string{"MGET", k, other}
	case n < 222:
		return []string{"PTTL", k}
	case n < 227:
		return []string{"OBJECT", "ENCODING", k}
	case n < 231:
		return []string{"DBSIZE"}
	case n < 234:
		return []string{"SCAN", "0", "COUNT", "100000"}
	case n < 237:
		return []string{"SWAPDB", g.number(keyspace.Databases), g.number(keyspace.Databases)}
	case n < 239:
		return []string{"FLUSHDB"}
	}
	return []string{"EXISTS", k, other}
}

// laterStrings returns a random string command of Redis 8 or Valkey 9. It uses few values, so that some conditions match.
func (g *generator) laterStrings(k, other string) []string {
	v, w := g.number(3), g.number(3)
	digest := fmt.Sprintf("%016x", xxh3.HashString(w))
	timed := [][]string{nil, nil, {"PX", g.number(3000)}, {"KEEPTTL"}}[g.r.IntN(4)]
	switch n := g.r.IntN(32); {
	case n >= 30 && !g.portable:
		return []string{"CACHE.LOCK", k, v, g.number(900)}
	case n >= 26 && !g.portable:
		return g.cache(k)
	case n >= 24 && g.portable:
		return []string{"DIGEST", k}
	case n >= 24:
		limits := []string{"BUCKET", "5", "1000", "9", "WINDOW", g.number(20) + "0", "3200", "FIXED", "7", "500"}
		return append([]string{"CACHE.LIMIT", "limit" + k, g.number(5)}, limits[:[]int{4, 7, 10}[g.r.IntN(3)]]...)
	case n < 3:
		return append([]string{"SET", k, v, "IFEQ", w}, timed...)
	case n < 6:
		return append([]string{"SET", k, v, "IFNE", w, "GET"}, timed...)
	case n < 7:
		return append([]string{"SET", k, v, []string{"IFDEQ", "IFDNE"}[g.r.IntN(2)], digest}, timed...)
	case n < 8:
		return []string{"DIGEST", k}
	case n < 10:
		return []string{"DELIFEQ", k, w}
	case n < 12:
		return []string{"DELEX", k, []string{"IFEQ", "IFNE", "IFDEQ", "IFDNE"}[g.r.IntN(4)], []string{w, digest}[g.r.IntN(2)]}
	case n < 13:
		return []string{"DELEX", k}
	case n < 17:
		args := append([]string{"MSETEX", "2", k, v, other, w}, timed...)
		return append(args, [][]string{nil, {"NX"}, {"XX"}}[g.r.IntN(3)]...)
	case n < 19:
		return []string{"INCREX", k, "BYFLOAT", "0.5", "UBOUND", g.number(50), "PX", "1000", "ENX"}
	}
	args := []string{"INCREX", k, "BYINT", fmt.Sprint(g.r.IntN(40) - 20)}
	for _, options := range [][]string{{"LBOUND", "-30"}, {"UBOUND", "30"}, {"SATURATE"}, {"NX"}, {"PX", g.number(3000)}} {
		if g.r.IntN(2) == 0 {
			args = append(args, options...)
		}
	}
	return args
}

// anyCommands is a script that runs the commands in ARGV. Each is preceded by its number of arguments.
const anyCommands = `
	local replies, i = {}, 1
	while i <= #ARGV do
		local n = tonumber(ARGV[i])
		replies[#replies + 1] = redis.pcall(unpack(ARGV, i + 1, i + n))
		i = i + n + 1
	end
	redis.call('SET', 'cost', os.clock())
	return replies`

// walk is a script that scans the database in small steps, and stores a hash of the results.
const walk = `
	local cursor, seen = '0', {}
	repeat
		local r = redis.call('SCAN', cursor, 'COUNT', ARGV[1])
		cursor = r[1]
		seen[#seen + 1] = cursor .. ':' .. table.concat(r[2], ' ')
	until cursor == '0' or #seen == 20
	seen[#seen + 1] = redis.call('RANDOMKEY') or 'none'
	seen[#seen + 1] = #redis.call('KEYS', '*1*')
	redis.call('SET', 'seen', redis.sha1hex(table.concat(seen, ';')))
	redis.call('SET', 'cost', os.clock())
	return #seen`

// script returns a random script that does not declare its keys.
func (g *generator) script() []string {
	if g.r.IntN(4) == 0 {
		return g.kept(fmt.Sprint(1 + g.r.IntN(20)))
	}
	words := []string{[]string{"EVAL", "EVAL_RO"}[g.r.IntN(8)/7], anyCommands, "0"}
	for range 1 + g.r.IntN(5) {
		if c := g.command(); c[0] != command.Exec().Name && command.Lookup([]byte(c[0])).Flags&(command.RunsScript|command.NoScript) == 0 {
			words = append(append(words, fmt.Sprint(len(c))), c...)
		}
	}
	return words
}

// kept returns a script that is logged with its source or by its hash. Some are so long that they displace other kept scripts.
func (g *generator) kept(step string) []string {
	source := walk
	if g.r.IntN(4) == 0 {
		source += strings.Repeat("-", 60<<10) + fmt.Sprint(g.r.IntN(100))
	}
	switch g.r.IntN(3) {
	case 0:
		return []string{"EVAL", source, "0", step}
	case 1:
		return []string{"LARDER.EVAL", fmt.Sprint(command.Keeps), source, "0", step}
	}
	return []string{"LARDER.EVAL", fmt.Sprint(command.ByHash), lua.Hash([]byte(source)), "0", step}
}

// function returns a random FUNCTION command, or a call of a function that may exist.
func (g *generator) function() []string {
	name := g.number(4)
	switch n := g.r.IntN(20); {
	case n < 4:
		flags := []string{"", "'no-writes'"}[g.r.IntN(2)]
		return []string{"FUNCTION", "LOAD", []string{"REPLACE", "replace"}[g.r.IntN(2)], "#!lua name=lib" + name + "\n" +
			"redis.register_function{function_name='f" + name + "', description='" + g.number(1000) + "', flags={" + flags + "}, callback=function(_, ARGV)" +
			anyCommands + "\nend}"}
	case n < 5:
		return []string{"FUNCTION", "DELETE", "lib" + name}
	case n < 6 && g.r.IntN(5) == 0:
		return []string{"FUNCTION", "FLUSH"}
	case n < 7:
		return []string{"FUNCTION", "LIST", "WITHCODE"}
	case n < 8:
		return []string{"FUNCTION", "DUMP"}
	}
	call := append([]string{[]string{"FCALL", "FCALL_RO"}[g.r.IntN(6)/5], "f" + name, "0"}, g.script()[3:]...)
	return call
}

// transaction returns a random transaction of reads and writes. Its guard may have expired, or name another term.
func (g *generator) transaction() []string {
	guard := command.Guard{Term: uint64(g.r.IntN(12)) / 5} // entries have term 1
	if g.r.IntN(3) == 0 {
		guard.Deadline = g.clock + int64(g.r.IntN(40)) - 10
	}
	var commands [][]byte
	n := g.r.IntN(6)
	for i := 0; i < n; {
		if c := g.command(); c[0] != command.Exec().Name {
			commands = command.AppendNested(commands, g.db(), byteArgs(c...))
			i++
		}
	}
	var words []string
	for _, a := range append(command.BeginExec(guard, n), commands...) {
		words = append(words, string(a))
	}
	return words
}

// batch returns a random batch and its entry.
func (g *generator) batch() (*Batch, []byte) {
	b := &Batch{}
	short := g.short && g.r.IntN(30) > 0
	n := 1 + g.r.IntN(8)
	if short && g.r.IntN(10) == 0 {
		n = 0 // only reads
	}
	for n > 0 {
		if args := byteArgs(g.command()...); !short || isDeferrable(args, true) {
			addAs(b, !g.portable && (g.clock+int64(n))%5 == 0, g.db(), args) // some come from an importer
			g.drawn++
			n--
		}
	}
	g.clock += int64(g.r.IntN(20)) - 3 // the clock may go backwards
	return b, b.Seal(Header{Clock: g.clock, Seed: g.r.Uint64()})
}

// twins are two engines that apply the same entries. The troubled one is checkpointed, evicted from and crashed. The plain one is
// checkpointed only to supply snapshots.
type twins struct {
	t        *testing.T
	g        *generator
	plain    *testEngine
	troubled *testEngine
	fs       *vfs.MemFS
	failing  *atomic.Bool
	log      [][]byte // the entry with index i is at i-1
	trip     *roundTrip
	lookups  keyspace.LookupPolicy // of the troubled twin

	chance *rand.Rand // for choices that must not change the commands
	hints  []byte     // the last that the troubled twin has saved
}

func newTwins(t *testing.T, seed uint64, keys int) *twins {
	w := &twins{t: t, g: &generator{r: rand.New(rand.NewPCG(seed, 9)), clock: 1_000_000, keys: keys, scripts: true}}
	w.chance = rand.New(rand.NewPCG(seed, 10))
	w.plain = openTest(t, vfs.NewMem())
	w.fs, w.failing = vfs.NewCrashableMem(), &atomic.Bool{}
	w.troubled = openTest(t, w.faulty())
	return w
}

// faulty returns the file system of the troubled twin. While failing is set, creating a file fails.
func (w *twins) faulty() vfs.FS {
	return errorfs.Wrap(w.fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && w.failing.Load() {
			return errorfs.ErrInjected
		}
		return nil
	}))
}

// apply applies a random entry to both engines, and compares the replies.
func (w *twins) apply() {
	b, entry := w.g.batch()
	if w.trip != nil && w.g.r.IntN(12) == 0 {
		b, entry = w.trip.batch(w)
	}
	w.applyEntry(b, entry)
	w.drawLookups()
}

// applyEntry applies a batch to both engines, and compares the replies.
func (w *twins) applyEntry(b *Batch, entry []byte) {
	w.log = append(w.log, slices.Clone(entry))
	index := uint64(len(w.log))
	var replies [2]string
	for i, e := range []*testEngine{w.plain, w.troubled} {
		e.index = index
		b.Replies = &e.out
		if i == 1 {
			if w.g.r.IntN(3) == 0 {
				e.Prefetch(entry)
			}
		}
		if err := e.Apply(index, 1, entry, b); err != nil {
			w.t.Fatal(err)
		}
		replies[i] = e.out.take()
	}
	if replies[0] != replies[1] {
		w.t.Fatalf("entry %d: replies differ:\n%.1000s\n\n%.1000s", index, replies[0], replies[1])
	}
}

func (w *twins) compare(what string) {
	w.t.Helper()
	if x, y := digest(w.t, w.plain.Engine), digest(w.t, w.troubled.Engine); x != y { // must come first, because statistics omit deferred commands
		w.t.Fatalf("E8: after %s: digests %x and %x", what, x, y)
	}
	compareRanges(w.t, w.plain.Keys(), w.troubled.Keys(), what)
	a, b := w.plain.Keys().Stats(), w.troubled.Keys().Stats()
	if a.Keys != b.Keys || a.Timed != b.Timed || a.Fields != b.Fields {
		w.t.Fatalf("after %s: keys %v and %v, timed %v and %v, with timed fields %v and %v", what, a.Keys, b.Keys, a.Timed, b.Timed, a.Fields, b.Fields)
	}
	if x, y := w.plain.countedSizes(), w.troubled.countedSizes(); !slices.Equal(x, y) {
		w.t.Fatalf("after %s: sizes of databases %v and %v", what, x, y)
	}
	if w.plain.Clock() != w.troubled.Clock() {
		w.t.Fatalf("after %s: clocks %d and %d", what, w.plain.Clock(), w.troubled.Clock())
	}
	if !reflect.DeepEqual(w.plain.Keys().Libraries(), w.troubled.Keys().Libraries()) {
		w.t.Fatalf("after %s: libraries differ", what)
	}
}

// checkpoint runs a checkpoint while more entries are applied. It may complete, fail or be cancelled.
func (w *twins) checkpoint() string {
	c, err := w.troubled.BeginCheckpoint()
	if err != nil {
		w.t.Fatal(err)
	}
	at := uint64(len(w.log))
	steps := 0
	c.Pace = func() {
		if steps++; steps < 60 {
			w.apply()
			w.upkeep(1)
		}
	}
	switch w.g.r.IntN(4) {
	case 0:
		for range w.g.r.IntN(50) {
			w.apply()
		}
		c.Cancel()
		return "a cancelled checkpoint"
	case 1:
		w.failing.Store(true)
		err := c.Commit(at, 1, nil, 0)
		w.failing.Store(false)
		if !errors.Is(err, errorfs.ErrInjected) {
			w.t.Fatalf("Commit on a full disk: %v", err)
		}
		return "a failed checkpoint"
	}
	if err := c.Commit(at, 1, []byte("configuration"), 1); err != nil {
		w.t.Fatal(err)
	}
	if index, term, configuration, _, ok := w.troubled.Durable(); !ok || index != at || term != 1 || string(configuration) != "configuration" {
		w.t.Fatalf("durable: %d, want %d", index, at)
	}
	return "a checkpoint"
}

func (w *twins) upkeep(steps int) {
	for range steps {
		if !w.troubled.Keys().Upkeep() {
			return
		}
	}
}

// crashImage returns a copy of fs with all of its unsynced data, or none. CrashClone draws a number for each file and block, and those
// depend on the progress of compactions, so it must not share r with the test's commands.
func crashImage(fs *vfs.MemFS, r *rand.Rand) *vfs.MemFS {
	return fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: r.IntN(2) * 100, RNG: rand.New(rand.NewPCG(0, 0))})
}

// crash discards the troubled twin's unsynced data, and replays the entries after its checkpoint.
func (w *twins) crash() string {
	image := crashImage(w.fs, w.g.r)
	if w.hints == nil || w.chance.IntN(3) > 0 { // otherwise they are behind the log
		w.hints = w.troubled.AppendReplayHints(nil)
	}
	w.troubled.close()
	w.fs = image
	w.troubled = openTest(w.t, w.faulty())
	hints, err := w.troubled.DecodeReplayHints(w.hints)
	if err != nil {
		w.t.Fatal(err)
	}
	w.troubled.UseReplayHints(hints)
	w.troubled.Keys().SetLookupPolicy(w.lookups)
	if w.g.r.IntN(4) > 0 {
		w.troubled.PutOff(uint64(len(w.log)), 1)
		w.troubled.Keys().SetBudget(int64(w.g.r.IntN(3)) * 60_000) // the budget limits how much replay defers
	}
	w.replay(w.troubled.Engine, uint64(len(w.log)))
	return "a crash"
}

func (w *twins) replay(e *Engine, to uint64) {
	for i := e.AppliedIndex() + 1; i <= to; i++ {
		e.Prefetch(w.log[min(i, to-1)])
		if err := e.Apply(i, 1, w.log[i-1], nil); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *twins) reload() string {
	err := w.troubled.Reload(func(from, to uint64, apply func(index, term uint64, entry []byte) error) error {
		for i := from + 1; i <= to; i++ {
			if err := apply(i, 1, w.log[i-1]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return "a reload"
}

// install lets the troubled twin miss some entries, and installs a snapshot of the plain one. If that fails, the troubled twin must keep
// its state, and replays the missed entries.
func (w *twins) install() string {
	for range w.g.r.IntN(40) {
		_, entry := w.g.batch()
		w.log = append(w.log, slices.Clone(entry))
		if err := w.plain.Apply(uint64(len(w.log)), 1, entry, nil); err != nil {
			w.t.Fatal(err)
		}
	}
	w.plain.index = uint64(len(w.log))
	w.plain.commit()
	before := w.troubled.AppliedIndex()
	w.failing.Store(w.g.r.IntN(3) == 0)
	err := transfer(w.plain.Engine, w.troubled.Engine)
	if w.failing.Load() != (err != nil) {
		w.t.Fatal(err)
	}
	if w.failing.Swap(false) {
		if w.troubled.AppliedIndex() != before {
			w.t.Fatalf("at %d after a failed install", w.troubled.AppliedIndex())
		}
		w.replay(w.troubled.Engine, uint64(len(w.log)))
		return "a failed install"
	}
	if at, _, _, _, _ := w.troubled.Durable(); at != w.plain.index || w.troubled.AppliedIndex() != at {
		w.t.Fatalf("installed at %d, want %d", at, w.plain.index)
	}
	return "an install"
}

// transfer installs a snapshot of one engine's store in another engine.
func transfer(from, to *Engine) (err error) {
	v, err := from.Store().View()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	r, err := to.Store().NewReplacement()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Abort()) }()
	if err := v.Records(r.Add); err != nil {
		return err
	}
	m, _ := v.Meta()
	if err := r.Finish(m); err != nil {
		return err
	}
	return to.Install(context.Background(), r)
}

// buildFilters lets the troubled twin build the filters of cold keys that its lookups have asked for.
func (w *twins) buildFilters() {
	keys := w.troubled.Keys()
	keys.SetFilterLimit(1 << 20)
	for more := true; more; {
		var err error
		if more, err = keys.BuildFilter(func() bool { return true }); err != nil {
			w.t.Fatal(err)
		}
	}
}

// trouble does something random to the troubled twin that must not change its data, and returns a description.
func (w *twins) trouble() string {
	defer w.buildFilters()
	switch w.g.r.IntN(11) {
	case 10:
		return w.install()
	case 0, 1, 2:
		return w.checkpoint()
	case 3, 4:
		w.troubled.Keys().SetBudget(1 + int64(w.g.r.IntN(300_000)))
		w.upkeep(1000)
		return "eviction"
	case 5:
		w.troubled.chill()
		return "eviction of all keys"
	case 6:
		w.troubled.Keys().SetBudget(0)
		w.upkeep(1000)
		return "upkeep"
	case 7:
		return w.reload()
	case 8:
		return w.crash()
	}
	w.expire()
	return "expiry"
}

// expire makes the troubled twin search for expired keys, as a leader does.
func (w *twins) expire() {
	if _, err := w.troubled.dueKeys(w.g.clock, 50, 20); err != nil {
		w.t.Fatal(err)
	}
}

// TestTwins checks that two engines that apply the same random entries have the same replies and digests, although one of them is
// checkpointed, evicted from, crashed and restored from snapshots at random (invariant E8).
func TestTwins(t *testing.T) {
	for seed := range uint64(3) {
		w := newTwins(t, seed, []int{3000, 60, 800}[seed])
		w.deferLookups()
		for i := range long.Shrink(max(long.Or(120, 18)/long.RaceFactor, 6), 4) {
			for range w.g.r.IntN(40) {
				w.apply()
			}
			what := w.trouble()
			if i%4 == 0 || w.g.r.IntN(4) == 0 {
				w.compare(fmt.Sprint(what, " in round ", i))
			}
		}
		w.compareReads()
		w.plain.close()
		w.troubled.close()
	}
}

// compareReads reads every key from both engines, on an event loop or in a view, and compares the replies.
func (w *twins) compareReads() {
	w.troubled.chill()
	var keys [keyspace.Databases][]string
	err := w.plain.Keys().Each(func(_ *keyspace.Tx, db int, key []byte, _ keyspace.Entry) error {
		keys[db] = append(keys[db], string(key))
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
	for db, list := range keys {
		for _, key := range append(list, "missing") {
			x, y := w.read(w.plain, db, key), w.read(w.troubled, db, key)
			if x != y {
				w.t.Fatalf("GET %q on %d: %.100q and %.100q", key, db, x, y)
			}
		}
	}
}

func (w *twins) read(e *testEngine, db int, key string) string {
	r := e.NewReader()
	now := w.g.clock
	args := byteArgs("GET", key)
	desc := lookup("GET")
	r.Begin(now, 1)
	outcome, err := r.Do(desc, db, args, &e.out)
	r.End()
	if err != nil {
		w.t.Fatal(err)
	}
	got := e.out.take()
	if outcome == Cold {
		due, err := e.Detached(desc, db, args, now, 1, &e.out)
		if err != nil {
			w.t.Fatal(err)
		}
		got = e.out.take()
		if due {
			outcome = Due
		}
	}
	if outcome == Due {
		return "due"
	}
	return got
}
