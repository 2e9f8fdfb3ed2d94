package command

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// eventOracle compares keyspace events. It subscribes to redis-server's events, and listens to ours. A fence message follows each command,
// which shows where that command's events end.
type eventOracle struct {
	redis        *redistest.Client // nil if there is no subscription
	ours, theirs []string          // the last command's events on each side: database, name, key
	emitted      map[string]bool   // the commands that have caused an event on our side
	queuing      bool              // between MULTI and EXEC, where a message would become part of the transaction
}

// fence is the message that follows a command.
const fence = "*3\r\n$7\r\nPUBLISH\r\n$5\r\nfence\r\n$0\r\n\r\n"

func (o *oracle) listen(redis *redistest.Client) {
	o.t.Helper()
	e := &o.events
	e.redis = redis
	for _, line := range []string{
		"CONFIG SET notify-keyspace-events AEmn", "PSUBSCRIBE __keyevent@*__:*", "SUBSCRIBE fence",
	} {
		if reply := redis.Do(strings.Fields(line)...); reply[0] == '-' {
			o.t.Fatalf("%s: %q", line, reply)
		}
	}
	o.listenToOurs()
}

func (o *oracle) listenToOurs() {
	o.events.emitted = map[string]bool{}
	o.space.keys.Listen(^(keyspace.ClassOverwritten | keyspace.ClassTypeChanged), &o.events)
}

func (*eventOracle) SubkeysChanged(int, []byte, keyspace.Event, [][]byte) {}

// Happened implements keyspace.Listener.
func (e *eventOracle) Happened(db int, key []byte, event keyspace.Event) {
	e.ours = append(e.ours, strconv.Itoa(db)+" "+event.Name+" "+string(key))
}

// fenced reports whether a fence message follows each command.
func (e *eventOracle) fenced() bool { return e.redis != nil && !e.queuing }

// readFence reads the reply to the fence, and the events that precede it.
func (o *oracle) readFence() {
	o.t.Helper()
	if !o.events.fenced() {
		return
	}
	o.redis.Reply()
	e := &o.events
	for e.theirs = e.theirs[:0]; ; {
		parts := redistest.Elements(e.redis.Reply())
		if parts[0] == "message" {
			return
		}
		db, name, _ := strings.Cut(strings.TrimPrefix(parts[2], "__keyevent@"), "__:")
		e.theirs = append(e.theirs, db+" "+name+" "+parts[3])
	}
}

// compareEvents compares the events of the last command. It ignores expiry, whose timing may differ.
func (o *oracle) compareEvents(args []string) {
	o.t.Helper()
	desc := Lookup([]byte(args[0]))
	reads := desc != nil && desc.Resolve(rawArgs(args)).Flags&Write == 0 // outside a transaction, such reads do not reach Apply
	if o.compareEventLists(quoteArgs(args), reads || isWord([]byte(args[0]), "SORT")) {
		o.events.emitted[strings.ToUpper(args[0])] = true
	}
}

// compareEventLists compares both sides' events, and reports whether there were any. withoutMisses ignores keymiss events: our SORT stops
// at the first invalid score, while redis-server looks up the others first.
func (o *oracle) compareEventLists(command string, withoutMisses bool) bool {
	o.t.Helper()
	ours, theirs := withoutEvent(o.events.ours, " expired "), withoutEvent(o.events.theirs, " expired ")
	if withoutMisses {
		ours, theirs = withoutEvent(ours, " keymiss "), withoutEvent(theirs, " keymiss ")
	}
	ours, theirs = compactMisses(ours), compactMisses(theirs)
	if !slices.Equal(ours, theirs) {
		o.t.Errorf("events of %s\n ours   %q\n theirs %q", command, ours, theirs)
	}
	return len(withoutEvent(ours, " keymiss ")) > 0
}

// compactMisses removes consecutive duplicates of a keymiss event.
func compactMisses(events []string) []string {
	return slices.CompactFunc(events, func(a, b string) bool { return a == b && strings.Contains(a, " keymiss ") })
}

func withoutEvent(events []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(events), func(e string) bool { return strings.Contains(e, name) })
}

// exec runs a transaction on both sides, and compares the events. It skips unknown commands and those with a wrong arity.
func (o *oracle) exec(lines ...[]string) {
	o.t.Helper()
	var commands [][]string
	for _, args := range lines {
		if desc := Lookup([]byte(args[0])); desc != nil {
			if desc = desc.Resolve(rawArgs(args)); desc.Do != nil && desc.ArityOK(len(args)) {
				commands = append(commands, args)
			}
		}
	}
	args := BeginExec(Guard{}, len(commands))
	o.events.queuing = true
	o.Theirs("MULTI")
	for _, c := range commands {
		o.Theirs(c...)
		args = AppendNested(args, o.db, rawArgs(c))
	}
	o.events.queuing = false
	o.Theirs("EXEC")
	o.events.ours = o.events.ours[:0]
	o.space.write(time.Now().UnixMilli(), o.db, func(tx *keyspace.Tx) { execCommand.Run(tx, args, &respWriter{proto: o.proto}) })
	sorts := slices.ContainsFunc(commands, func(c []string) bool { return c[0] == "SORT" })
	o.compareEventLists(fmt.Sprintf("EXEC %q", commands), sorts)
}

func rawArgs(args []string) (raw [][]byte) {
	for _, a := range args {
		raw = append(raw, []byte(a))
	}
	return raw
}

// tables returns the names of the command tables in testdata.
func tables(t *testing.T) (names []string) {
	t.Helper()
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no tables: %v", err)
	}
	for _, p := range paths {
		names = append(names, filepath.Base(p))
	}
	return names
}

// Every write command causes an event somewhere in the tables, where it is compared with redis-server's.
func TestEveryWriteHasEvents(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	o := newOracle(t)
	for _, file := range tables(t) {
		o.Table(file)
	}
	o.Do("SET", "source", "v")
	payload := redistest.Elements(o.Theirs("DUMP", "source"))[0]
	for _, options := range []string{"0", "0", "0 REPLACE", "100000 REPLACE", "1 REPLACE ABSTTL", "1 REPLACE ABSTTL"} {
		ttl, rest, _ := strings.Cut(options, " ")
		o.Do(append([]string{"RESTORE", "restored", ttl, payload}, strings.Fields(rest)...)...)
	}
	silent := []string{"RESTORE-ASKING", "PFDEBUG", "XACK"}
	for _, desc := range Table() {
		if desc.Flags&(Write|TouchesAll|RunsScript) == Write && !desc.Internal() && !missingInRedis70(&desc) && !o.events.emitted[desc.Name] && !slices.Contains(silent, desc.Name) {
			t.Errorf("%s: no event; see the package comment for how to add one", desc.Name)
		}
	}
}

// Runs the lines of the tables as transactions, and then random transactions.
func TestEventsOfTransactions(t *testing.T) {
	o := newOracle(t)
	o.space.level = 1 // as in Redis 7.0
	for _, file := range tables(t) {
		text, err := os.ReadFile(filepath.Join("testdata", file))
		if err != nil {
			t.Fatal(err)
		}
		o.Flush()
		var lines [][]string
		for line := range strings.Lines(string(text)) {
			line = strings.TrimSpace(line)
			if line == "" || line[0] == '#' || line[0] == '%' || strings.HasPrefix(line, "SPOP") { // SPOP is random
				continue
			}
			if lines = append(lines, redistest.Words(t, line)); len(lines) == 7 {
				o.exec(lines...)
				lines = nil
			}
		}
		o.exec(lines...)
	}
	r := rand.New(rand.NewPCG(11, 12))
	for i := range long.Shrink(long.Or(1500, 400), 100) {
		if i%100 == 0 {
			o.Flush()
		}
		var lines [][]string
		for range 1 + r.IntN(8) {
			lines = append(lines, randomWrite(r))
		}
		o.exec(lines...)
	}
}

// randomWrite returns a random command, usually a write, on a few keys of all kinds.
func randomWrite(r *rand.Rand) []string {
	switch r.IntN(4) {
	case 0:
		return randomStringCommand(r)
	case 1:
		return randomBitmapCommand(r)
	}
	forms := []string{
		"LPUSH k v v", "RPUSHX k v", "LPOP k", "RPOP k 2", "LMOVE k k LEFT RIGHT", "RPOPLPUSH k k", "LMPOP 2 k k RIGHT COUNT 2", "LTRIM k 1 2",
		"LREM k 0 v", "LINSERT k BEFORE v v", "LSET k 0 v", "SORT k ALPHA STORE k", "SADD k v v", "SREM k v", "SMOVE k k v",
		"SINTERSTORE k k k", "SUNIONSTORE k k k", "SDIFFSTORE k k k", "ZADD k 1 v 2 v", "ZADD k INCR 1 v", "ZADD k XX GT CH 3 v", "ZINCRBY k 0 v",
		"ZREM k v", "ZPOPMIN k", "ZPOPMAX k 2", "ZMPOP 2 k k MIN", "ZREMRANGEBYRANK k 0 0", "ZREMRANGEBYSCORE k 1 2", "ZRANGESTORE k k 0 1",
		"ZUNIONSTORE k 2 k k", "ZINTERSTORE k 2 k k", "ZDIFFSTORE k 2 k k", "HSET k v v", "HSETNX k v v", "HDEL k v v", "HINCRBY k v 1",
		"HINCRBYFLOAT k v 1.5", "DEL k k", "UNLINK k", "RENAME k k", "RENAMENX k k", "COPY k k REPLACE", "COPY k k DB 3", "MOVE k 3", "EXPIRE k 1000",
		"EXPIRE k -1", "PEXPIRE k 500000 NX", "PERSIST k", "GETEX k PERSIST", "GETDEL k", "FLUSHDB", "SWAPDB 0 3",
	}
	args := strings.Fields(forms[r.IntN(len(forms))])
	for i := range args[1:] {
		switch args[1+i] {
		case "k":
			args[1+i] = someKey(r)
		case "v":
			args[1+i] = strconv.Itoa(r.IntN(4))
		}
	}
	return args
}

// Expiry and eviction cause the same events as in Redis, although at different times.
func TestExpiredAndEvictedEvents(t *testing.T) {
	o := newOracle(t)
	var ours, theirs []string
	note := func() {
		ours = append(ours, o.events.ours...)
		theirs = append(theirs, o.events.theirs...)
	}
	o.Do("SET", "k", "v", "PX", "1")
	note()
	deadline := time.Now().Add(time.Minute)
	for !slices.Contains(theirs, "0 expired k") && time.Now().Before(deadline) {
		o.Theirs("GET", "k")
		theirs = append(theirs, o.events.theirs...)
	}
	o.events.ours = nil
	o.space.write(time.Now().UnixMilli()+10, 0, func(tx *keyspace.Tx) { deleteExpired(tx, rawArgs([]string{"LARDER.EXPIRE", "k"}), reply.Discard) })
	ours = append(ours, o.events.ours...)

	o.Do("SET", "e", "v")
	note()
	o.Theirs("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
	theirs = append(theirs, o.events.theirs...)
	o.Theirs("CONFIG", "SET", "maxmemory", "1")
	theirs = append(theirs, o.events.theirs...)
	o.Theirs("GET", "e")
	o.Ours("LARDER.EVICT", "ALLKEYS", "e")
	note()
	theirs = withoutEvent(theirs, " keymiss ") // caused by the GETs
	if want := []string{"0 new k", "0 set k", "0 expire k", "0 expired k", "0 new e", "0 set e", "0 evicted e"}; !slices.Equal(ours, want) || !slices.Equal(theirs, want) {
		t.Errorf("\n ours   %q\n theirs %q\n wanted %q", ours, theirs, want)
	}
}

// countingObserver observes changes like WATCH.
type countingObserver struct{ touched int }

func (w *countingObserver) Touched(int, []byte)              { w.touched++ }
func (w *countingObserver) Reaped(int, []byte)               {}
func (w *countingObserver) Flushing(int, keyspace.Look)      {}
func (w *countingObserver) Swapping(int, int, keyspace.Look) {}

// Events cause no allocations without listeners, even if keys are watched.
func TestEventsDoNotAllocate(t *testing.T) {
	s := newSpace(t)
	watch := &countingObserver{}
	lines := [][]string{
		{"SET s 1 EX 100", "SET s 1", "INCR s", "SETBIT s 9 1", "PERSIST s", "EXPIRE s 100"},
		{"LPUSH l v", "LMOVE l l LEFT RIGHT", "RPOP l"},
		{"SADD c 1", "SREM c 1"}, {"HSET h f v", "HDEL h f"}, {"ZADD z 1 m", "ZREM z m"},
	}
	for _, observer := range []string{"none", "WATCH"} {
		if observer == "WATCH" {
			defer s.keys.Observe(watch)()
		}
		for _, group := range lines {
			var args [][][]byte
			for _, line := range group {
				args = append(args, splitBytes(line))
			}
			s.write(1, 0, func(tx *keyspace.Tx) {
				if n := testing.AllocsPerRun(200, func() {
					for _, a := range args {
						tx.Again(keyspace.Writing, 0)
						Lookup(a[0]).Run(tx, a, reply.Discard)
					}
				}); n > 0 {
					t.Errorf("observer %s: %q allocate %v times, want 0", observer, group, n)
				}
			})
		}
	}
	if watch.touched == 0 {
		t.Error("the observer was never notified")
	}
}
