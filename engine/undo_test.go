package engine

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// keepHistory lets the engine undo scripts.
func (e *testEngine) keepHistory() *testEngine {
	e.kept = map[uint64][]byte{}
	e.SetHistory(func(from, to uint64, apply func(index, term uint64, entry []byte) error) (err error) {
		for index := from + 1; index <= to && err == nil; index++ {
			err = apply(index, 1, e.kept[index])
		}
		return err
	})
	return e
}

// Apply records the entry if keepHistory was called.
func (e *testEngine) Apply(index, term uint64, entry []byte, b *Batch) error {
	if e.kept != nil {
		e.kept[index] = bytes.Clone(entry)
	}
	return e.Engine.Apply(index, term, entry, b)
}

func openUndoing(t *testing.T) *testEngine {
	e := openTest(t, vfs.NewMem()).keepHistory()
	t.Cleanup(e.close)
	return e
}

// limitedScript returns a logged script with a budget of a million steps and 1 MB.
func limitedScript(source string) [][]byte { return limitedCall(source, "0") }

// limitedCall is limitedScript with the number of keys, the keys and the arguments.
func limitedCall(source string, rest ...string) [][]byte {
	call := append(byteArgs("EVAL", source), byteArgs(rest...)...)
	_, args := command.LoggedScriptWithBudget(command.Lookup(call[0]), call, nil, 0, "", 1e6, 1<<20)
	return args
}

const (
	// manyWrites changes all kinds of state.
	manyWrites = `redis.call('INCR', 'n') redis.call('DEL', 'large') redis.call('SPOP', 'set') redis.call('PEXPIRE', 'timed', 9)
		for i = 1, 300 do redis.call('RPUSH', 'new', ('x'):rep(100)) end
		redis.call('CACHE.LOCK', 'lock', 'me', 1000) redis.call('SWAPDB', 0, 1) redis.call('FLUSHALL') redis.call('SET', 'left', 1) `
	endlessLoop = "while true do end"
	hugeString  = "return ('x'):rep(2e6)"
)

// logged applies the commands as one entry, and returns it with the replies.
func (e *testEngine) logged(commands ...[][]byte) (entry []byte, replies string) {
	e.t.Helper()
	b := Batch{Replies: &e.out}
	for _, args := range commands {
		desc := command.Lookup(args[0])
		b.Add(Call{Descriptor: desc, Local: desc.Flags&command.Write == 0}, args)
	}
	e.index++
	entry = b.Seal(Header{Clock: e.clock, Seed: 7})
	if err := e.Apply(e.index, 1, entry, &b); err != nil {
		e.t.Fatal(err)
	}
	return entry, e.out.take()
}

func (e *testEngine) saveAll() {
	e.t.Helper()
	c, err := e.BeginCheckpoint()
	if err == nil {
		err = c.Commit(e.index, 1, nil, 0)
	}
	if err != nil {
		e.t.Fatal(err)
	}
}

// fillForUndo writes data before and after a checkpoint.
func (e *testEngine) fillForUndo() {
	e.do(append([]string{"RPUSH", "large"}, slices.Repeat([]string{strings.Repeat("v", 200)}, 500)...)...)
	e.do("SET", "n", "0")
	e.saveAll()
	e.do("SADD", "set", "a", "b", "c", "d", "e", "f", "g", "h")
	e.do("SET", "timed", "v", "PX", "5000")
	e.do("LPOP", "large")
}

func wantSameData(t *testing.T, what string, got, want *testEngine) {
	t.Helper()
	a, errA := got.Digest()
	b, errB := want.Digest()
	if err := errors.Join(errA, errB); err != nil || a != b {
		t.Errorf("%s: the digests are %x and %x, with the error %v", what, a, b, err)
	}
}

// eventLog records keyspace events.
type eventLog []string

func (l *eventLog) Happened(_ int, key []byte, e keyspace.Event) {
	*l = append(*l, e.Name+" "+string(key))
}

func (l *eventLog) SubkeysChanged(db int, key []byte, e keyspace.Event, subkeys [][]byte) {
	*l = append(*l, fmt.Sprintf("%d %s %s %q", db, e.Name, key, subkeys))
}

// An entry with stopped scripts has the replies, the events and the data of one in which they do nothing, wherever it is applied.
func TestStoppedScriptsHaveNoEffect(t *testing.T) {
	words := func(line string) [][]byte { return byteArgs(strings.Fields(line)...) }
	entryWith := func(first, second, third [][]byte) [][][]byte {
		exec := command.BeginExec(command.Guard{}, 7)
		for _, args := range [][][]byte{words("INCR n"), words("GET n"), second, words("INCR n"), third, words("GET n"), words("SPOP set")} {
			exec = command.AppendNested(exec, 0, args)
		}
		return [][][]byte{words("INCR n"), words("SPOP set"), words("GET n"), first, words("GET n"), words("INCR n"), exec, words("INCR n")}
	}
	leader, model := openUndoing(t), openUndoing(t)
	var events eventLog
	leader.fillForUndo()
	model.fillForUndo()
	leader.Keys().Listen(keyspace.ClassString, &events)
	const mark = "redis.call('APPEND', 'undone', 'x') "
	entry, got := leader.logged(entryWith(limitedScript(manyWrites+endlessLoop), limitedScript(manyWrites+hugeString), limitedScript(mark+endlessLoop))...)
	idle := words("DEL absent")
	_, want := model.logged(entryWith(idle, idle, idle)...)

	if n := strings.Count(got, "its writes were undone"); n != 3 {
		t.Errorf("%d scripts were undone, want 3: %s", n, got)
	}
	if got = undoneError.ReplaceAllString(got, ":0"); got != want {
		t.Errorf("got the replies\n%s\nwant\n%s", got, want)
	}
	if want := slices.Repeat(eventLog{"incrby n"}, 5); !slices.Equal(events, want) {
		t.Errorf("got the events %q, want %q", events, want)
	}
	wantSameData(t, "the leader", leader, model)
	if err := leader.Reload(leader.history()); err != nil {
		t.Fatal(err)
	}
	wantSameData(t, "after a reload", leader, model)

	follower := openUndoing(t)
	follower.fillForUndo()
	if err := follower.Apply(follower.index+1, 1, entry, nil); err != nil {
		t.Fatal(err)
	}
	wantSameData(t, "a follower", follower, model)

	standby := openUndoing(t)
	var entries []Foreign
	for index := uint64(1); index <= leader.index; index++ {
		entries = append(entries, Foreign{index, 1, leader.kept[index]})
	}
	at := func(index uint64) *keyspace.Followed {
		return &keyspace.Followed{Cluster: "source", Index: index, Term: 1}
	}
	for i, b := range []*Batch{Follow(0, nil, at(0)), Follow(0, entries[:2], at(2)), Follow(2, entries[2:], at(leader.index)), Follow(leader.index, nil, nil)} {
		if err := standby.Apply(uint64(i+1), 1, b.Seal(Header{Clock: standby.clock}), nil); err != nil {
			t.Fatal(err)
		}
	}
	wantSameData(t, "a standby", standby, model)
}

// A script that is not undone has the events of its commands, however it ends.
func TestEventsOfScriptsAreKept(t *testing.T) {
	const writes = "redis.call('SELECT', 3) redis.call('HSET', 'h', 'f', 1, '', 2) redis.call('DEL', 'h') "
	written := eventLog{"hset h", `3 hset h ["f" ""]`, "del h"}
	for source, want := range map[string]eventLog{
		writes:                  written,
		writes + "error('own')": written,
		writes + endlessLoop:    nil,
		"redis.call('GET', 'old') " + endlessLoop: {"expired old"}, // it has not written
	} {
		e := openUndoing(t)
		e.do("SET", "old", "v", "PX", "1")
		e.clock += 10
		var events eventLog
		e.Keys().Listen(keyspace.ClassHash|keyspace.ClassSubkeys|keyspace.ClassGeneric|keyspace.ClassExpired, &events)
		e.logged(limitedScript(source))
		if !slices.Equal(events, want) {
			t.Errorf("%s: got the events %q, want %q", source, events, want)
		}
	}
}

var undoneError = regexp.MustCompile(`-ERR script used up [^;]*; its writes were undone. script: \w+`)

func TestWhichScriptsAreUndone(t *testing.T) {
	e := openUndoing(t)
	const write = "redis.call('INCR', 'n') "
	for _, c := range []struct {
		level        uint8
		source, want string
		remains      bool
	}{
		{keyspace.UndoLevel, "pcall(function() " + endlessLoop + " end)", "its writes were undone", false},
		{keyspace.UndoLevel, "local s = ('x'):rep(4e5) for i = 1, 1000 do redis.call('SET', 'k', s) end", "its writes were undone", false},
		{keyspace.UndoLevel, "error('own')", "own", true},
		{keyspace.UndoLevel, "redis.call('LPOP', 'n')", "WRONGTYPE", true},
		{keyspace.UndoLevel - 1, endlessLoop, "its earlier writes remain", true},
	} {
		e.do("DEL", "n")
		if got := e.doAt(c.level, 0, words(limitedScript(write+c.source))...); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.source, got, c.want)
		}
		if got := e.do("EXISTS", "n"); (got == ":1") != c.remains {
			t.Errorf("%s: EXISTS returned %s", c.source, got)
		}
	}
}

func TestEntryUndoesOneCallOfAScript(t *testing.T) {
	e := openUndoing(t)
	call := limitedScript("redis.call('INCR', 'n') " + endlessLoop)
	_, replies := e.logged(call, call, call, limitedScript("return redis.call('INCR', 'n')"))
	if undone := e.Keys().LongScripts().TakeUndone(); len(undone) != 1 || strings.Count(replies, "TRYAGAIN") != 2 {
		t.Errorf("%d calls were undone, and the replies are\n%s", len(undone), replies)
	}
	e.want("$1", "GET", "n")
}

func TestEntryRunsOtherCallsOfAnUndoneScript(t *testing.T) {
	const source = "local n = redis.call('INCR', KEYS[1]) while KEYS[1] == 'large' and ARGV[1] == 'all' do end return n"
	for level, want := range map[uint8]string{keyspace.NewestLevel: ":1\n:1\n", keyspace.UndoLevel: "had no effect.\n"} {
		e := openUndoing(t)
		b := Batch{Replies: &e.out}
		for _, call := range [][2]string{{"large", "all"}, {"large", "one"}, {"small", "all"}} {
			args := limitedCall(source, "1", call[0], call[1])
			b.AddWrite(command.Lookup(args[0]), 0, args)
		}
		if err := e.Apply(1, 1, b.Seal(Header{Clock: e.clock, Level: level}), &b); err != nil {
			t.Fatal(err)
		}
		if got := e.out.take(); !undoneError.MatchString(got) || !strings.HasSuffix(got, want) {
			t.Errorf("level %d: got the replies %q, want an undone script, and %q at the end", level, got, want)
		}
	}
}

// An undo empties the front. It must not read the keys and nodes of the entries that it applies again one after the other.
func TestUndoLoadsColdDataTogether(t *testing.T) {
	const keys = 2 * maxCommandsTogether / 3 // the entries exceed one window
	e, model := openUndoing(t), openUndoing(t)
	var tail [][][]byte // follows the script in its entry
	for _, x := range []*testEngine{e, model} {
		x.Keys().PauseSlotFills(true)
		fields := []string{"HSET", "hash"}
		for i := range manyColdMembers {
			fields = append(fields, coldElement(i), "1")
		}
		x.do(fields...)
		for i := range keys {
			x.do("MSET", fmt.Sprint("counter", i), "1", fmt.Sprint("deleted", i), strings.Repeat("v", 300), fmt.Sprint("tail", i), "1")
		}
		x.saveAll()
		tail = nil
		for i := range keys {
			x.do("INCR", fmt.Sprint("counter", i))
			x.do("DEL", fmt.Sprint("deleted", i))
			x.do("HINCRBY", "hash", coldElement(i*17%manyColdMembers), "1")
			tail = append(tail, byteArgs("INCR", fmt.Sprint("tail", i)))
		}
	}
	before := e.Keys().ColdReads().Blocking
	e.logged(append([][][]byte{limitedScript("redis.call('INCR', 'counter0') " + endlessLoop)}, tail...)...)
	if waits := e.Keys().ColdReads().Blocking - before; waits > keys/10 {
		t.Errorf("the undo has waited for %d single reads, want at most %d", waits, keys/10)
	}
	model.logged(tail...)
	wantSameData(t, "after the undo", e, model)
}

// The refusal of a command that is redone does not apply to the call with the stopped script.
func TestUndoneScriptIsNotRefused(t *testing.T) {
	e, slot := openUndoing(t), keyspace.Slot([]byte("moving"))
	e.logged(command.SlotsArgs(command.SlotsFreeze, 1, 1, []keyspace.SlotRange{{From: slot, To: slot}}))
	if got := e.do("SET", "moving", "v"); !strings.Contains(got, RefusalCode) {
		t.Fatalf("a write to a frozen slot returned %q", got)
	}
	e.logged(command.SlotsArgs(command.SlotsThaw, 1, 1, []keyspace.SlotRange{{From: slot, To: slot}}))
	b, args := Batch{Replies: &e.out}, limitedScript("redis.call('INCR', 'n') "+endlessLoop)
	b.AddWrite(command.Lookup(args[0]), 0, args)
	if err := e.Apply(e.index+1, 1, b.Seal(Header{Clock: e.clock}), &b); err != nil {
		t.Fatal(err)
	}
	_, refused := b.Refused(0)
	if got := e.out.take(); refused || !undoneError.MatchString(got) {
		t.Errorf("the script returned %q, and counts as refused: %v", got, refused)
	}
}

// messageLog is a reply.Publisher, and the Replies of a batch.
type messageLog struct {
	reply.Writer
	messages []string
}

func (l *messageLog) Begin(int) reply.Writer { return l }
func (l *messageLog) End(int)                {}

func (l *messageLog) Publish(_ bool, channel, message []byte) {
	l.messages = append(l.messages, fmt.Sprintf("%s %s", channel, message))
}

func TestStoppedScriptPublishesNothing(t *testing.T) {
	e, log := openUndoing(t), &messageLog{Writer: reply.Discard}
	b := Batch{Replies: log}
	for i, rest := range []string{"", endlessLoop, "redis.call('INCR', 'n') " + endlessLoop, "error('own')"} {
		args := limitedScript(fmt.Sprintf("redis.call('PUBLISH', 'news', %d) %s", i, rest))
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	if err := e.Apply(1, 1, b.Seal(Header{Clock: e.clock}), &b); err != nil {
		t.Fatal(err)
	}
	if want := []string{"news 0", "news 3"}; !slices.Equal(log.messages, want) {
		t.Errorf("got the messages %q, want %q", log.messages, want)
	}
}

// holdCommit begins a checkpoint, and returns when its commit is in progress. That continues once release is closed.
func (e *testEngine) holdCommit(release <-chan struct{}) (wait func()) {
	e.t.Helper()
	c, err := e.BeginCheckpoint()
	if err != nil {
		e.t.Fatal(err)
	}
	begun, index := make(chan struct{}), e.index
	c.Pace = sync.OnceFunc(func() {
		close(begun)
		<-release
	})
	var committing sync.WaitGroup
	committing.Go(func() {
		if err := c.Commit(index, 1, nil, 0); err != nil {
			e.t.Error(err)
		}
	})
	<-begun
	return committing.Wait
}

// existsLeft reads the key that manyWrites leaves.
func (e *testEngine) existsLeft(now int64) (string, error) {
	var out script
	_, err := e.Read(Call{Descriptor: command.Lookup([]byte("EXISTS")), Args: byteArgs("EXISTS", "left")}, ReadOptions{Now: now}, out.Begin(0))
	out.End(0)
	return strings.TrimSpace(out.take()), err
}

// A commit in progress completes, and no read in that time sees the script's writes.
func TestUndoWaitsForACheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := openUndoing(t)
		e.fillForUndo()
		feed := keyspace.FeedDefinition{Name: "changes", Prefixes: []string{""}, Classes: keyspace.ClassString}
		e.do(command.CreateFeed, string(feed.Encode()))
		e.do("CACHE.LOCK", "held", "me", "100000")
		ks, now := e.Keys(), e.clock
		reads := map[string]func() (any, error){
			"a command":           func() (any, error) { return e.existsLeft(now) },
			"the digest":          func() (any, error) { return e.Digest() },
			"the locks":           func() (any, error) { return ks.Locks(now, 10) },
			"the status of feeds": func() (any, error) { return ks.FeedStatuses(now) },
			"the ends of feeds":   func() (any, error) { return ks.FeedStreamEnds(&feed, []string{feed.Name}, now) },
			"a blocking pop": func() (seen any, err error) {
				_, err = ks.Holdings([]keyspace.Key{{Key: []byte("left")}}, now, true, func(h []keyspace.Holding) { seen = h[0] })
				return seen, err
			},
		}
		want := map[string]string{}
		for name, read := range reads {
			want[name] = fmt.Sprint(read())
		}
		release := make(chan struct{})
		awaitCommit := e.holdCommit(release)
		var others sync.WaitGroup
		others.Go(func() { e.logged(limitedScript(exposedWrites + endlessLoop)) })
		synctest.Wait()
		if !e.AwaitsCheckpoint() {
			t.Error("the undo does not wait")
		}
		for name, read := range reads {
			others.Go(func() {
				if got := fmt.Sprint(read()); got != want[name] {
					t.Errorf("%s: got %s, want %s", name, got, want[name])
				}
			})
		}
		synctest.Wait()
		close(release)
		others.Wait()
		awaitCommit()
	})
}

// exposedWrites changes keys, locks and the stream of a feed.
const exposedWrites = `redis.call('SET', 'left', 1) redis.call('DEL', 'held') redis.call('XTRIM', 'changes', 'MAXLEN', 0)
	redis.call('XGROUP', 'CREATE', 'changes', 'group', 0) `

// The owner of a checkpoint may be waiting for Apply, as Raft's main goroutine does behind a long log.
func TestUndoCancelsACheckpointThatDoesNotCommit(t *testing.T) {
	e, model := openUndoing(t), openUndoing(t)
	e.fillForUndo()
	model.fillForUndo()
	c, err := e.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	savedAt := e.index
	e.logged(limitedScript(manyWrites + endlessLoop))
	if err := c.Commit(savedAt, 1, nil, 0); !errors.Is(err, keyspace.ErrCancelled) {
		t.Errorf("Commit returned %v, want %v", err, keyspace.ErrCancelled)
	}
	wantSameData(t, "after the undo", e, model)
}

// A read that already waits for the script's entry gets the lock when the undo releases that for a checkpoint.
func TestWaitingReadSeesNoStoppedScript(t *testing.T) {
	e := openUndoing(t)
	e.fillForUndo()
	release, now := make(chan struct{}), e.clock
	awaitCommit := e.holdCommit(release)
	var others sync.WaitGroup
	startRead := sync.OnceFunc(func() {
		others.Go(func() {
			if got, err := e.existsLeft(now); err != nil || got != ":0" {
				t.Errorf("the read returned %q and %v", got, err)
			}
		})
	})
	e.Keys().SetPauseHook(keyspace.PauseHook{Latched: func(bool) { startRead() }})
	others.Go(func() {
		for !e.AwaitsCheckpoint() {
			runtime.Gosched()
		}
		close(release)
	})
	e.logged(limitedScript(manyWrites + endlessLoop))
	others.Wait()
	awaitCommit()
}

// The marks of queues are those from before the script, whether they were set before or after the checkpoint.
func TestUndoKeepsTheMarksOfQueues(t *testing.T) {
	e := openUndoing(t)
	takeJob := func() {
		e.do("RPUSH", "jobs", "a")
		e.do("LMOVE", "jobs", "active", "LEFT", "RIGHT")
	}
	takeJob()
	e.saveAll()
	e.do("SWAPDB", "0", "1")
	takeJob()
	e.do("SWAPDB", "0", "2")
	e.logged(limitedScript(manyWrites + "redis.call('RPUSH', 'jobs', 'a') redis.call('RPOPLPUSH', 'jobs', 'active') " + endlessLoop))
	if got, want := e.Keys().Queues(), keyspace.DatabasesOf(1, 2); got != want {
		t.Errorf("the queues are in the databases %v, want %v", got, want)
	}
}

// The next checkpoint must keep the records of the expiry index that the script had made obsolete.
func TestKeysOfAnUndoneScriptStillExpire(t *testing.T) {
	for _, change := range []string{"'DEL', 'timed'", "'SET', 'timed', 1", "'EXPIRE', 'timed', 1000"} {
		e := openUndoing(t)
		e.do("SET", "timed", "v", "PX", "5000")
		e.saveAll()
		e.logged(limitedScript("redis.call(" + change + ") " + endlessLoop))
		e.saveAll()
		if due, err := e.dueKeys(e.clock+6000, 10, 2*keyspace.SlotCount); len(due) != 1 || err != nil {
			t.Errorf("after %s: %d keys are due, with the error %v; want 1", change, len(due), err)
		}
	}
}

func TestUndoNeedsAHistory(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	var b Batch
	args := limitedScript("redis.call('INCR', 'n') " + endlessLoop)
	b.AddWrite(command.Lookup(args[0]), 0, args)
	if err := e.Apply(1, 1, b.Seal(Header{Clock: e.clock}), nil); !errors.Is(err, keyspace.ErrScriptStopped) || e.CheckIntact() == nil {
		t.Errorf("Apply returned %v, and CheckIntact %v, want errors", err, e.CheckIntact())
	}
}
