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

// eventOracle compares the events of keys: every oracle has redis-server publish its own, and listens to ours. A message of
// the oracle's follows each command, so that it is known which events the command has caused.
type eventOracle struct {
	redis        *redistest.Client // nil: nobody listens
	ours, theirs []string          // of the last command on that side: database, name, key
	told         map[string]bool   // names of commands that caused one of ours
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
	e.told = map[string]bool{}
	o.space.keys.Listen(^(keyspace.ClassOverwritten | keyspace.ClassTypeChanged), e)
}

// Happened implements keyspace.Listener.
func (e *eventOracle) Happened(db int, key []byte, event keyspace.Event) {
	e.ours = append(e.ours, strconv.Itoa(db)+" "+event.Name+" "+string(key))
}

// fenced says whether messages follow the commands.
func (e *eventOracle) fenced() bool { return e.redis != nil && !e.queuing }

// readFence reads the reply to the message after a command, and the events up to it.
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

// compareEvents compares what the last command caused. Expired keys may be removed at other moments.
func (o *oracle) compareEvents(args []string) {
	o.t.Helper()
	row := Lookup([]byte(args[0]))
	reads := row != nil && row.Resolve(rawArgs(args)).Flags&Write == 0 // outside of a transaction: such reads do not come to Apply
	if o.compareTold(quoteArgs(args), reads || isWord([]byte(args[0]), "SORT")) {
		o.events.told[strings.ToUpper(args[0])] = true
	}
}

// compareTold says whether there were events. Without misses, keys that were not found are left out: SORT gives up at the first
// score that is no number, redis-server looks the others up first.
func (o *oracle) compareTold(command string, withoutMisses bool) bool {
	o.t.Helper()
	ours, theirs := withoutEvent(o.events.ours, " expired "), withoutEvent(o.events.theirs, " expired ")
	if withoutMisses {
		ours, theirs = withoutEvent(ours, " keymiss "), withoutEvent(theirs, " keymiss ")
	}
	ours, theirs = missedOnce(ours), missedOnce(theirs)
	if !slices.Equal(ours, theirs) {
		o.t.Errorf("events of %s\n ours   %q\n theirs %q", command, ours, theirs)
	}
	return len(withoutEvent(ours, " keymiss ")) > 0
}

// missedOnce leaves out what is told again of a key that is not found several times in a row.
func missedOnce(events []string) []string {
	return slices.CompactFunc(events, func(a, b string) bool { return a == b && strings.Contains(a, " keymiss ") })
}

func withoutEvent(events []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(events), func(e string) bool { return strings.Contains(e, name) })
}

// exec runs a transaction on both sides and compares the events. Lines that are no command with the right number of
// arguments are left out.
func (o *oracle) exec(lines ...[]string) {
	o.t.Helper()
	var commands [][]string
	for _, args := range lines {
		if row := Lookup([]byte(args[0])); row != nil {
			if row = row.Resolve(rawArgs(args)); row.Do != nil && row.ArityOK(len(args)) {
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
	o.compareTold(fmt.Sprintf("EXEC %q", commands), sorts)
}

func rawArgs(args []string) (raw [][]byte) {
	for _, a := range args {
		raw = append(raw, []byte(a))
	}
	return raw
}

// tables are the files of testdata.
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

// Every command that writes causes events somewhere in the tables, where each is compared with redis-server's.
func TestEveryWriteHasEvents(t *testing.T) {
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
	for _, row := range Table() {
		if row.Flags&(Write|TouchesAll|RunsScript) == Write && !row.Internal() && !missingInRedis70(&row) && !o.events.told[row.Name] && !slices.Contains(silent, row.Name) {
			t.Errorf("%s: no event; see the package comment for how to add one", row.Name)
		}
	}
}

// The lines of the tables as transactions, and then random ones.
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
			if line == "" || line[0] == '#' || line[0] == '%' || strings.HasPrefix(line, "SPOP") { // which draws at random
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
	for i := range long.Or(1500, 400) {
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

// randomWrite is a command on a few keys of all kinds, most of which changes something.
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

// A key whose time has come: the moment differs, what is told does not.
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
	theirs = withoutEvent(theirs, " keymiss ") // of the GETs
	if want := []string{"0 new k", "0 set k", "0 expire k", "0 expired k", "0 new e", "0 set e", "0 evicted e"}; !slices.Equal(ours, want) || !slices.Equal(theirs, want) {
		t.Errorf("\n ours   %q\n theirs %q\n wanted %q", ours, theirs, want)
	}
}

// watching is what WATCH is to the hub.
type watching struct{ touched int }

func (w *watching) Touched(int, []byte)              { w.touched++ }
func (w *watching) Reaped(int, []byte)               {}
func (w *watching) Flushing(int, keyspace.Look)      {}
func (w *watching) Swapping(int, int, keyspace.Look) {}

// Nothing is allocated for events while nobody listens, nor while only WATCH does.
func TestEventsDoNotAllocate(t *testing.T) {
	s := newSpace(t)
	watch := &watching{}
	lines := [][]string{
		{"SET s 1 EX 100", "SET s 1", "INCR s", "SETBIT s 9 1", "PERSIST s", "EXPIRE s 100"},
		{"LPUSH l v", "LMOVE l l LEFT RIGHT", "RPOP l"},
		{"SADD c 1", "SREM c 1"}, {"HSET h f v", "HDEL h f"}, {"ZADD z 1 m", "ZREM z m"},
	}
	for _, who := range []string{"nobody", "WATCH"} {
		if who == "WATCH" {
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
					t.Errorf("%s listens: %q allocate %v times", who, group, n)
				}
			})
		}
	}
	if watch.touched == 0 {
		t.Error("WATCH was told nothing")
	}
}
