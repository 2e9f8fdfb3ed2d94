package waiting

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// testLink is the link to another node. The test decides when that answers.
type testLink struct {
	*mux.LivenessMonitor
	probes int
}

func newTestLink() *testLink {
	k := &testLink{}
	k.LivenessMonitor = mux.NewLivenessMonitor(func() { k.probes++ })
	return k
}

func (k *testLink) answer() {
	k.NoteInput()
	k.Notify()
}

type remoteWaiter struct {
	*blocked
	link *testLink
}

func (c remoteWaiter) Link() *mux.LivenessMonitor { return c.link.LivenessMonitor }

// blocksThrough is blocks for a client of another node.
func (o *order) blocksThrough(link *testLink, line string) *blocked {
	o.t.Helper()
	c := &blocked{reply: heard{Writer: reply.Discard}}
	args := words(strings.Fields(line)...)
	c.Client = remoteWaiter{c, link}
	c.Wanted, _ = command.Lookup(args[0]).Wants(args, reply.Discard)
	link.answer()
	o.enters(c)
	return c
}

// pass advances the simulated time.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestRecentlyHeardNodeIsServedWithTheWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, link := newOrder(t), newTestLink()
		c := o.blocksThrough(link, "BLPOP k 0")
		if rides := o.rides("RPUSH k a", nil); rides != 1 || link.probes != 0 {
			t.Errorf("got %d rides and %d probes, want 1 and 0", rides, link.probes)
		}
		o.has(c, "k a")
	})
}

func TestQuietNodesAreProbedTogetherAndKeepTheirTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, near, far := newOrder(t), newTestLink(), newTestLink()
		first, second, local := o.blocksThrough(near, "BLPOP k 0"), o.blocksThrough(far, "BLPOP k 0"), o.blocks("BLPOP k 0")
		pass(time.Second)
		o.rides("RPUSH k a b c", nil)
		o.land()
		if o.entries != 0 || near.probes != 1 || far.probes != 1 {
			t.Fatalf("got %d entries after %d and %d probes, want none after one each", o.entries, near.probes, far.probes)
		}
		far.answer()
		pass(50 * time.Millisecond)
		near.answer()
		o.land()
		o.has(first, "k a")
		o.has(second, "k b")
		o.has(local, "k c")
	})
}

func TestSilentNodeIsPassedOverUntilItAnswers(t *testing.T) {
	for _, c := range []struct{ setup, wait, release, want string }{
		{"DEL k", "BLPOP k 0", "RPUSH k a", "k a"},
		{"DEL k", "BZPOPMIN k 0", "ZADD k 1 a", "k a"},
		{"DEL k", "BLMOVE k active LEFT LEFT 0", "RPUSH k a", "a"},
		{"SET k holder", "CACHE.LOCK k me 1000 WAIT 100000", "DEL k", "me"},
	} {
		synctest.Test(t, func(t *testing.T) {
			o, link := newOrder(t), newTestLink()
			o.do(c.setup)
			remote, local := o.blocksThrough(link, c.wait), o.blocks(c.wait)
			pass(time.Second)
			o.rides(c.release, nil)
			pass(time.Second)
			o.land()
			o.has(local, c.want)
			o.rides(c.release, nil)
			o.land()
			o.has(remote, "")
			link.answer()
			o.land()
			o.has(remote, c.want)
		})
	}
}

// An entry may take longer than a sign of life is valid.
func TestSlowEntriesDoNotStarveAQuietNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, link := newOrder(t), newTestLink()
		remote := o.blocksThrough(link, "BLPOP k 0")
		o.blocks("BLPOP other 0")
		pass(time.Second)
		o.do("RPUSH k a\nRPUSH other b")
		link.answer()
		pass(time.Second)
		o.land()
		o.has(remote, "k a")
	})
}

func TestAnswerIsNotKeptForALaterElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, link := newOrder(t), newTestLink()
		remote := o.blocksThrough(link, "BLPOP k 0")
		pass(time.Second)
		o.do("RPUSH k a")
		o.do("DEL k")
		link.answer()
		pass(time.Second)
		o.rides("RPUSH k b", nil)
		o.land()
		o.has(remote, "")
	})
}

func TestProbeReservesOnlyTheWaitersElements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, link := newOrder(t), newTestLink()
		remote := o.blocksThrough(link, "BLPOP k 0")
		pass(time.Second)
		o.rides("RPUSH k a b", nil)
		second, third := o.blocks("BLPOP k 0.05"), o.blocks("BLPOP k 0.05")
		o.land()
		o.has(second, "k a")
		o.has(third, "")
		link.answer()
		o.land()
		o.has(remote, "k b")
		if o.MayBeServed(&third.Waiter) {
			t.Error("the waiter of an empty key may not time out")
		}
	})
}

func TestNoTimeoutWhileAnElementIsReserved(t *testing.T) {
	for _, c := range []struct{ setup, wait, release, want string }{
		{"DEL k", "BLPOP k 0.05", "RPUSH k a", "k a"},
		{"DEL k", "BZPOPMIN k 0.05", "ZADD k 1 a", "k a"},
		{"SET k holder", "CACHE.LOCK k me 1000 WAIT 50", "DEL k", "me"},
	} {
		synctest.Test(t, func(t *testing.T) {
			o, link := newOrder(t), newTestLink()
			o.do(c.setup)
			o.blocksThrough(link, c.wait)
			pass(time.Second)
			o.rides(c.release, nil)
			local := o.blocks(c.wait)
			pass(50 * time.Millisecond)
			if !o.MayBeServed(&local.Waiter) {
				t.Errorf("%s may time out during the probe", c.wait)
			}
			pass(time.Second)
			o.land()
			o.has(local, c.want)
		})
	}
}

func TestNoTimeoutBehindTheEntryInFlight(t *testing.T) {
	o := newOrder(t)
	o.do("RPUSH k a b")
	o.blocks("BLPOP k 0")
	if second := o.blocks("BLPOP k 0.001"); !o.MayBeServed(&second.Waiter) {
		t.Error("a waiter may time out although its key has elements")
	}
}
