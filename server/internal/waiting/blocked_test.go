package waiting

import (
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// order is a shard whose events come in the order that a test wants: what its waiters propose is applied when the test says so.
type order struct {
	*Waiters
	t        *testing.T
	engine   *engine.Engine
	index    uint64
	proposed *raftfsm.Proposal // nil: nothing is under way
	entries  int               // that were proposed
}

func newOrder(t *testing.T) *order {
	t.Helper()
	log := slog.New(slog.NewTextHandler(io.Discard, nil))
	e, err := engine.Open(engine.Options{
		Store:  store.Options{FS: vfs.NewMem(), Dir: "db", Logger: log},
		Random: func() uint64 { return 1 }, Reserve: 8 << 30, Logger: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	o := &order{t: t, engine: e, Waiters: NewWaiters(e.Keys())}
	o.group = o
	return o
}

// Now implements Proposer.
func (o *order) Now() int64 { return 1_000_000 }

// Propose implements Proposer.
func (o *order) Propose(p *raftfsm.Proposal) {
	if o.proposed != nil {
		o.t.Fatal("two entries are under way")
	}
	o.proposed = p
	o.entries++
}

func (o *order) apply(b *engine.Batch) {
	o.t.Helper()
	o.index++
	if err := o.engine.Apply(o.index, 1, b.Seal(engine.Header{Clock: o.Now()}), b); err != nil {
		o.t.Fatal(err)
	}
}

// discarded takes replies that nobody reads.
type discarded struct{}

func (discarded) Begin(int) reply.Writer { return reply.Discard }
func (discarded) End(int)                {}

// do applies an entry of another client's commands, one a line.
func (o *order) do(lines string) {
	o.t.Helper()
	b := &engine.Batch{Replies: discarded{}}
	for line := range strings.Lines(lines) {
		args := words(strings.Fields(line)...)
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	o.apply(b)
	o.Serve()
}

// settles applies what is proposed for the waiters, or fails it, and returns before anything more is proposed.
func (o *order) settles(err error) {
	o.t.Helper()
	p := o.proposed
	if p == nil {
		o.t.Fatal("nothing is proposed")
	}
	o.proposed = nil
	if err == nil {
		o.apply(p.Batch)
	}
	p.Done(p, err)
}

// land applies all that is proposed for the waiters.
func (o *order) land() {
	o.t.Helper()
	for o.Serve(); o.proposed != nil; o.Serve() {
		o.settles(nil)
	}
}

// blocked is a client that waits.
type blocked struct {
	Waiter
	reply heard
	ends  []Ending

	hungUp bool
}

// heard is the strings of a reply.
type heard struct {
	reply.Writer
	words []string
}

// Bulk implements reply.Writer.
func (h *heard) Bulk(b []byte) { h.words = append(h.words, string(b)) }

// Reply implements Client.
func (c *blocked) Reply() reply.Writer { return &c.reply }

// Ended implements Client.
func (c *blocked) Ended(how Ending) { c.ends = append(c.ends, how) }

// HasHungUp implements Client.
func (c *blocked) HasHungUp() bool          { return c.hungUp }
func (*blocked) Link() *mux.LivenessMonitor { return nil }
func (*blocked) AdmitPop() bool             { return true }
func (*blocked) ReleasePop()                {}
func (*blocked) TagPop(*engine.Batch)       {}
func (*blocked) EndReply()                  {}

func (*order) Use() bool { return true }
func (*order) Unuse()    {}

// blocks has a new client wait.
func (o *order) blocks(line string) *blocked {
	o.t.Helper()
	c := &blocked{reply: heard{Writer: reply.Discard}}
	args := words(strings.Fields(line)...)
	c.Client = c
	c.Wanted, _ = command.Lookup(args[0]).Wants(args, reply.Discard)
	o.enters(c)
	return c
}

func (o *order) enters(c *blocked) {
	o.t.Helper()
	if how, done, err := o.Add(&c.Waiter, o.Now(), true); how != Waits || !done || err != nil {
		o.t.Fatal(how, done, err)
	}
	o.Serve()
}

// has fails the test unless the client's wait has ended once, with a reply that has these words; none: unless it still waits.
func (o *order) has(c *blocked, want string) {
	o.t.Helper()
	got := c.reply.words
	ended := len(c.ends) == 1 && c.ends[0] == Ending{Taken: true}
	if strings.Join(got, " ") != want || ended != (want != "") || !ended && len(c.ends) > 0 {
		o.t.Errorf("a client has %q and %v, not %q", got, c.ends, want)
	}
}

// TestWhoIsServedCannotLeave: between the moment at which an element is taken and the one at which the client's loop learns of it, the
// client's time may come.
func TestWhoIsServedCannotLeave(t *testing.T) {
	o := newOrder(t)
	c := o.blocks("BLPOP k 0")
	o.do("RPUSH k 1")
	o.settles(nil)
	if o.Leave(&c.Waiter) {
		t.Error("a client left with an element on its way")
	}
	o.has(c, "k 1")

	reads := &blocked{Waiter: Waiter{Reads: true, Wanted: command.Wanted{Keys: words("k"), Kind: value.List}}}
	reads.Client = reads
	o.enters(reads)
	o.do("RPUSH k 2")
	if len(reads.ends) != 1 || o.Leave(&reads.Waiter) {
		t.Errorf("a client that reads was told %v, and could leave", reads.ends)
	}
	if o.Any() || o.Figures() != 0 {
		t.Error("somebody still waits")
	}
}

// TestAllKeysThatHoldSomethingServe: a client finds another's pop under way on the first of its keys.
func TestAllKeysThatHoldSomethingServe(t *testing.T) {
	o := newOrder(t)
	o.do("RPUSH a 1\nRPUSH b 2")
	first, second := o.blocks("BLPOP a b 0"), o.blocks("BLPOP a b 0")
	o.land()
	o.has(first, "a 1")
	o.has(second, "b 2")
}

// TestClaimThatFailsLooksAtAllKeys: another client empties the key through which a waiter was to be served.
func TestClaimThatFailsLooksAtAllKeys(t *testing.T) {
	for _, feed := range []string{"RPUSH a 1\nRPUSH b 2", "RPUSH b 2\nRPUSH a 1"} {
		o := newOrder(t)
		c := o.blocks("BLPOP a b 0")
		o.do(feed)
		o.do("DEL " + strings.Fields(feed)[1])
		o.land()
		o.has(c, map[bool]string{true: "b 2", false: "a 1"}[feed[6] == 'a'])
	}
}

// TestFailedEntryLeavesNobodyBehind: what could not be taken for one client is there for the next.
func TestFailedEntryLeavesNobodyBehind(t *testing.T) {
	o := newOrder(t)
	first, second := o.blocks("BLPOP k 0"), o.blocks("BLPOP k 0")
	o.do("RPUSH k 1")
	o.settles(raftfsm.ErrBusy)
	o.land()
	o.has(first, "k 1")
	third := o.blocks("BLPOP k 0")
	o.do("RPUSH k 2")
	o.settles(raftfsm.ErrNoRoom)
	if len(second.ends) != 1 || second.ends[0].Err != raftfsm.ErrNoRoom {
		t.Errorf("the client whose entry failed is told %v", second.ends)
	}
	o.land()
	o.has(third, "k 2")
}

// TestNothingForThoseWhoHaveGone: a client's connection has ended, and its loop has not noticed yet.
func TestNothingForThoseWhoHaveGone(t *testing.T) {
	o := newOrder(t)
	gone, next := o.blocks("BLPOP k 0"), o.blocks("BLPOP k 0")
	gone.hungUp = true
	if n := o.rides("RPUSH k 1", nil); n != 1 {
		t.Errorf("%d clients were served by the push", n)
	}
	o.has(gone, "")
	o.has(next, "k 1")
	o.do("RPUSH k 2") // as what comes by other commands
	o.land()
	o.has(gone, "")
	here := o.blocks("BLPOP k 0")
	o.land()
	o.has(here, "k 2")

	// It ends its side at once, and what it asks for is there.
	o.do("RPUSH other 3")
	brief := &blocked{reply: heard{Writer: reply.Discard}, hungUp: true}
	brief.Client = brief
	args := words("BLPOP", "other", "0")
	brief.Wanted, _ = command.Lookup(args[0]).Wants(args, reply.Discard)
	o.enters(brief)
	o.land()
	o.has(brief, "other 3")
}

// TestClaimedAndGone: a client's connection ends between the push and the moment at which that is proposed.
func TestClaimedAndGone(t *testing.T) {
	o := newOrder(t)
	c := o.blocks("BLPOP k 0")
	var ride *Ride
	o.Feed(command.Feeding{Key: []byte("k"), Kind: value.List, Most: 1}, func(r *Ride, _ *command.Command, _ [][]byte) bool { ride = r; return true })
	if ride == nil || ride.Leaves() {
		t.Fatal("a client that waits is not served")
	}
	if c.hungUp = true; !ride.Leaves() {
		t.Error("an element is taken for a client that has gone")
	}
	o.has(c, "")
}

// rides applies an entry of another client's command with the rides that go with it. They are settled with err, which nothing was applied
// with.
func (o *order) rides(line string, err error) (n int) {
	o.t.Helper()
	b := &engine.Batch{}
	args := words(strings.Fields(line)...)
	b.AddWrite(command.Lookup(args[0]), 0, args)
	list := riders{nil}
	for _, f := range command.Feedings(nil, command.Lookup(args[0]), 0, args) {
		o.Feed(f, func(r *Ride, desc *command.Command, args [][]byte) bool {
			b.AddWrite(desc, f.DB, args)
			list = append(list, r)
			return true
		})
	}
	if b.Replies = list; err == nil {
		o.apply(b)
	}
	for _, r := range list[1:] {
		r.Settle(false, err)
	}
	o.Serve()
	return len(list) - 1
}

// riders takes the replies of a write, which nobody reads, and of its rides.
type riders []*Ride

// Begin implements engine.Replies.
func (l riders) Begin(i int) reply.Writer {
	if l[i] == nil {
		return reply.Discard
	}
	return l[i].Reply()
}

// End implements engine.Replies.
func (riders) End(int) {}

// TestServedWithTheWrite: whoever waits is served in the entry that feeds the key, as many as there are elements for, and no other follows.
func TestServedWithTheWrite(t *testing.T) {
	o := newOrder(t)
	first, second, third := o.blocks("BLPOP other k 0"), o.blocks("BLMPOP 0 1 k LEFT COUNT 2"), o.blocks("BRPOP k 0")
	if n := o.rides("RPUSH k 1 2 3", nil); n != 2 {
		t.Errorf("%d were served", n)
	}
	o.has(first, "k 1")
	o.has(second, "k 2 3")
	o.has(third, "")
	if o.rides("RPUSH k 4", nil); o.entries > 0 {
		t.Errorf("%d entries followed", o.entries)
	}
	o.has(third, "k 4")
	if o.Any() {
		t.Error("somebody still waits")
	}
}

// TestRideThatComesToNothing: a write brings less than it might have, or is not applied. Whoever was to be served keeps the place.
func TestRideThatComesToNothing(t *testing.T) {
	o := newOrder(t)
	first, second := o.blocks("BZPOPMIN z 0"), o.blocks("BZPOPMIN z 0")
	o.rides("ZADD z XX 1 a 2 b", nil)
	o.rides("ZADD z 1 a", raftfsm.ErrNotLeader)
	o.land()
	o.has(first, "")
	o.rides("ZADD z 1 a 2 a", nil)
	o.land()
	o.has(first, "z a")
	o.has(second, "")
	o.rides("ZADD z 1 a", raftfsm.ErrIndeterminate)
	if len(second.ends) != 1 || second.ends[0].Err != raftfsm.ErrIndeterminate {
		t.Errorf("a client whose entry may be applied is told %v", second.ends)
	}
}

// TestLeavingOnARide: the time of a client comes while the entry that may serve it is on its way.
func TestLeavingOnARide(t *testing.T) {
	o := newOrder(t)
	c := o.blocks("BLPOP k 0")
	var ride *Ride
	o.Feed(command.Feeding{Key: []byte("k"), Most: 1}, func(r *Ride, _ *command.Command, _ [][]byte) bool {
		ride = r
		return true
	})
	if o.Leave(&c.Waiter) {
		t.Error("a client left with an element on its way")
	}
	if ride.Settle(false, raftfsm.ErrBusy); len(c.ends) != 1 || c.ends[0] != (Ending{}) || o.Any() {
		t.Errorf("the client was told %v", c.ends)
	}
}

// TestEmptyKeyCostsNoWalk: each pop that empties a key has it looked at again, and many may wait for it. This one's waiter would panic.
func TestEmptyKeyCostsNoWalk(t *testing.T) {
	newOrder(t).claimWaiters(&queue{first: &queueNode{}}, keyspace.Holding{}, true, nil)
}

// TestNobodyIsOvertakenByAGuess: a script may push to either key. Whoever waits for both, and came first, has what comes to the second.
func TestNobodyIsOvertakenByAGuess(t *testing.T) {
	o := newOrder(t)
	first, second := o.blocks("BLPOP high low 0"), o.blocks("BLPOP low 0")
	o.rides("EVAL redis.call('RPUSH',KEYS[2],1) 2 high low", nil)
	o.land()
	o.has(first, "low 1")
	o.has(second, "")
}

// TestWhoFollowsAGuess: an element comes while the first in line is claimed for another write. It is the next one's if that write serves.
func TestWhoFollowsAGuess(t *testing.T) {
	for _, err := range []error{nil, raftfsm.ErrNotLeader} {
		o := newOrder(t)
		first, second := o.blocks("BLPOP high low 0"), o.blocks("BLPOP low 0")
		var ride *Ride
		o.Feed(command.Feeding{Key: []byte("high"), Most: 1, Guess: true}, func(r *Ride, _ *command.Command, _ [][]byte) bool {
			ride = r
			return true
		})
		o.do("RPUSH low 1")
		if o.proposed != nil {
			t.Error("the first in line was overtaken")
		}
		if err == nil {
			ride.Reply().Bulk([]byte("2"))
		}
		ride.Settle(false, err)
		o.land()
		if err == nil {
			o.has(second, "low 1")
		} else {
			o.has(first, "low 1")
		}
	}
}

// TestDiskOfTheProducer: whoever waits is not told that another client's write found no room.
func TestDiskOfTheProducer(t *testing.T) {
	o := newOrder(t)
	c := o.blocks("BLPOP k 0")
	o.rides("RPUSH k 1", raftfsm.ErrNoRoom)
	o.has(c, "")
	o.rides("RPUSH k 1", nil)
	o.has(c, "k 1")
}

// TestMoveToAWrongType: the source is emptied by the same entry, after the move has failed.
func TestMoveToAWrongType(t *testing.T) {
	o := newOrder(t)
	o.do("SET str v")
	moves, pops := o.blocks("BLMOVE src str LEFT LEFT 0"), o.blocks("BLMPOP 0 1 src LEFT COUNT 10")
	o.do("RPUSH src 1 2")
	o.land()
	o.has(pops, "src 1 2")
	if len(moves.ends) != 1 || !moves.ends[0].Taken {
		t.Errorf("the client that moves is told %v", moves.ends)
	}
}

func words(text ...string) (args [][]byte) {
	for _, w := range text {
		args = append(args, []byte(w))
	}
	return args
}
