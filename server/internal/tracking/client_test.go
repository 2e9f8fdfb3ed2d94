package tracking

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
)

func argsOf(line string) [][]byte { return bytes.Fields([]byte(line)) }

func TestReadKeyIsInvalidatedOnce(t *testing.T) {
	h := newHost()
	a, b := h.track(Options{}, "k", "l"), h.track(Options{}, "k")
	h.change(a.ID, "k", "k", "other")
	a.expect(t, "invalidate k")
	b.expect(t, "invalidate k")
	if a.ownChanges != 1 || b.ownChanges != 0 {
		t.Errorf("own changes: %d and %d, want 1 and 0", a.ownChanges, b.ownChanges)
	}
	h.table.InvalidateAll()
	h.change(0, "l")
	a.expect(t, "invalidate _")
	b.expect(t, "invalidate _")
}

func TestLastClientEndsTheObservation(t *testing.T) {
	h := newHost()
	a, b := h.track(Options{}, "k"), h.track(Options{Broadcast: true})
	h.change(0, "k")
	b.TurnOff()
	b.expect(t)
	if !h.observing {
		t.Error("changes are not observed although a client remains")
	}
	a.readKey("k", false)
	a.TurnOff()
	if clients, keys, items, prefixes := h.table.Figures(); clients+keys+items+prefixes != 0 || h.observing {
		t.Errorf("%d clients, %d keys, %d items and %d prefixes remain; observing = %v", clients, keys, items, prefixes, h.observing)
	}
}

func TestModesSelectCommands(t *testing.T) {
	for _, test := range []struct {
		options        Options
		plain, caching bool
		accepts        string
	}{
		{Options{}, true, true, ""},
		{Options{OptIn: true}, false, true, "yes"},
		{Options{OptOut: true}, true, false, "no"},
		{Options{Broadcast: true}, false, false, ""},
	} {
		c := newHost().track(test.options)
		if c.Tracks(false) != test.plain || c.Tracks(true) != test.caching {
			t.Errorf("%+v: tracks %v, and %v after CLIENT CACHING", test, c.Tracks(false), c.Tracks(true))
		}
		for _, word := range []string{"yes", "no"} {
			if got := c.AcceptsCaching([]byte(word)); got != (word == test.accepts) {
				t.Errorf("%+v: accepts %s = %v", test, word, got)
			}
		}
	}
}

func TestNoLoopKeepsKeyThatIsReadBehindOwnWrite(t *testing.T) {
	h := newHost()
	c := h.track(Options{NoLoop: true}, "before")
	c.readKey("behind", true)
	h.change(c.ID, "before", "behind")
	c.expect(t)
	h.change(0, "before", "behind")
	c.expect(t, "invalidate behind")
}

func TestBroadcastsAreCombinedByPrefix(t *testing.T) {
	h := newHost()
	c := h.track(Options{Broadcast: true, Prefixes: []string{"b"}})
	c.TurnOn(h.table, c, Options{Broadcast: true, Prefixes: []string{"a"}})
	h.change(0, "b1", "a1", "c1", "b2")
	h.table.Invalidate(2, 5, []byte("b1"), c.ID)
	c.expect(t, "invalidate b1 b2", "invalidate a1")
}

func TestBroadcastsOmitForbiddenKeys(t *testing.T) {
	h := newHost()
	c := h.track(Options{Broadcast: true})
	user, err := rules.Apply(c.account.user, []string{"resetkeys", "~a*"})
	if err != nil {
		t.Fatal(err)
	}
	c.account.user = user
	h.change(0, "a1", "b1")
	c.expect(t, "invalidate a1")
}

func TestRedirect(t *testing.T) {
	h := newHost()
	to := h.connect()
	c := h.track(Options{Redirect: to.ID, Loop: to.Identity().Loop}, "1", "2", "3", "4")
	to.resp2 = true
	h.change(0, "1")
	to.expect(t)
	to.subscribed = true
	h.change(0, "2")
	to.expect(t, "message __redis__:invalidate 2")
	to.resp2 = false
	h.change(0, "3")
	to.expect(t, "invalidate 3")
	delete(h.conns, to.ID)
	h.change(0, "4")
	c.expect(t, "tracking-redir-broken :1")
	if !c.IsRedirectBroken() || !to.GetsUnsolicited() {
		t.Errorf("broken = %v, unsolicited = %v; want both", c.IsRedirectBroken(), to.GetsUnsolicited())
	}
}

func TestOwnWriteIsInvalidatedOnce(t *testing.T) {
	h := newHost()
	c := h.track(Options{}, "a", "b")
	c.BeginCommand()
	c.NoteWrite(argsOf("DEL b a c a"), []int{1, 2, 3, 4}, false)
	stale := c.Stale()
	c.Untrack(stale, slices.Values([][]byte{invalidationOf([]string{"b"})}))
	if got := words(string(c.InvalidateStale(stale, true))); got != "invalidate a" {
		t.Errorf("the reply brings %q, want the invalidation of a", got)
	}
	h.change(0, "a", "b")
	c.expect(t)

	c.BeginCommand()
	c.NoteWrite(argsOf("SET a 1"), []int{1}, false)
	if c.Stale() != nil {
		t.Errorf("a key that is not cached is stale: %v", c.Stale())
	}
	c.NoteWrite(argsOf("FLUSHALL"), nil, true)
	c.InvalidateStale(c.Stale(), false)
	c.expect(t, "invalidate _")
}

func TestRelayPassesOnTheChangesOfOneShard(t *testing.T) {
	leader, follower := newHost(), newHost()
	link, c := leader.connect(), follower.track(Options{}, "mine", "other")
	link.isNode = true
	link.ServeNode(leader.table, link, 1)
	relay := func() {
		for _, m := range link.take() {
			if !follower.table.Receive([]byte(m)) {
				t.Errorf("%q is invalid", m)
			}
		}
	}
	leader.change(0, "mine")
	leader.table.Invalidate(2, 0, []byte("other"), 0)
	leader.table.Receive([]byte("*2\r\n:0\r\n$5\r\nother\r\n"))
	leader.table.InvalidateLocal()
	relay()
	c.expect(t, "invalidate mine")
	leader.table.InvalidateAll()
	relay()
	c.expect(t, "invalidate _")
	if leader.table.HasLocalClients() || follower.table.Receive([]byte("*1\r\n:0\r\n")) {
		t.Error("a node counts as a local client, or a message without a key is valid")
	}
}

var mget = command.Lookup([]byte("MGET"))

func TestScriptOnOldViewIsInvalidatedAtOnce(t *testing.T) {
	h := newHost()
	c := h.track(Options{})
	h.change(0, "k")
	c.TrackScript(nil, nil)
	c.ScriptReads().Add(mget, argsOf("MGET k"), h.now+1)
	c.expect(t)
	c.ScriptReads().Add(mget, argsOf("MGET k"), h.now-1)
	c.expect(t, "invalidate k")
}

func TestFollowerTracksReportedReads(t *testing.T) {
	h := newHost()
	c := h.track(Options{})
	run := func(line string) {
		c.BeginCommand()
		c.TrackScript(argsOf("EVAL script 1 declared"), []int{3})
		var atLeader Client
		var w resp.Writer
		atLeader.BeginCollecting()
		atLeader.ScriptReads().Add(mget, argsOf(line), 0)
		atLeader.EndCollecting(&w)
		c.TrackReported(c.ScriptReads(), w.Buf, h.now+time.Minute)
	}
	run("MGET computed")
	h.change(0, "declared", "computed")
	c.expect(t, "invalidate declared", "invalidate computed")
	run("MGET " + strings.Repeat("k", maxReportedReads))
	c.expect(t, "invalidate _")
}
