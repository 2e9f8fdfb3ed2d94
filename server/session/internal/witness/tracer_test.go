package witness

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/uplink"
)

// fakeReplica follows a leader. Its ledgers are mirrors, which need no engine.
type fakeReplica struct {
	term      uint64
	leader    string
	isDamaged bool
	isBehind  bool
	onEnd     func()
	ledger    *ledger.Ledger
}

func (r *fakeReplica) Term() uint64     { return r.term }
func (r *fakeReplica) Leader() string   { return r.leader }
func (r *fakeReplica) Leads() bool      { return false }
func (r *fakeReplica) Votes() bool      { return true }
func (r *fakeReplica) CanFollow() bool  { return !r.isDamaged }
func (r *fakeReplica) IsCurrent() bool  { return !r.isBehind }
func (r *fakeReplica) EndLedger(uint64) {}
func (r *fakeReplica) RequestReleases() {}
func (r *fakeReplica) Resets() uint64   { return 0 }

func (r *fakeReplica) OpenLedger(id, term uint64, onEnd func()) *ledger.Ledger {
	r.ledger, r.onEnd = new(ledger.Node).NewMirror(id, term), onEnd
	return r.ledger
}

type fakeLink struct {
	node   string
	user   uplink.User
	sent   string
	closed bool
}

func (k *fakeLink) Send(b []byte)  { k.sent += string(b) }
func (k *fakeLink) ResumeReading() {}
func (k *fakeLink) Close()         { k.closed = true }

func (k *fakeLink) reply(text string) { k.user.UplinkReceived([]byte(text), []int{len(text)}) }

// fakeCluster has the voters a, b and c, of which a leads.
type fakeCluster struct {
	Tracers
	now      time.Time
	replica  Replica
	links    []*fakeLink
	reported string
}

func newCluster(r Replica) *fakeCluster {
	c := &fakeCluster{now: time.Unix(1, 0), replica: r}
	c.Tracers = Tracers{Cluster: c, Ledgers: new(ledger.Node), Random: func() uint64 { return 6 }, Changed: func() {}}
	return c
}

func (c *fakeCluster) Now() time.Time                   { return c.now }
func (c *fakeCluster) Replica(uint32) Replica           { return c.replica }
func (c *fakeCluster) Leader(uint32) string             { return "a" }
func (c *fakeCluster) Voters(uint32) ([]string, string) { return []string{"a", "b", "c"}, "b" }
func (c *fakeCluster) Witnessed()                       {}

func (c *fakeCluster) Post(f func()) bool {
	f()
	return true
}

func (c *fakeCluster) Dial(node string, user uplink.User) Link {
	c.links = append(c.links, &fakeLink{node: node, user: user})
	return c.lastLink()
}

func (c *fakeCluster) ReportLeader(_ uint32, former, leader string, term uint64) bool {
	c.reported = former + " " + leader + " " + strconv.FormatUint(term, 10)
	return true
}

func (c *fakeCluster) lastLink() *fakeLink { return c.links[len(c.links)-1] }

func (c *fakeCluster) stream(current dispatch.Ledger) (dispatch.Ledger, bool) {
	return c.StreamFor(1, "a", current, c)
}

func TestLocalLedgerLastsForOneTerm(t *testing.T) {
	r := &fakeReplica{term: 3, leader: "a"}
	c := newCluster(r)
	first, _ := c.stream(nil)
	if again, _ := c.stream(first); again != first || first.Name().Term != 3 || len(c.links) > 0 {
		t.Fatalf("got the term %d and %d links, want one stream of a local ledger in term 3", first.Name().Term, len(c.links))
	}
	old := r.ledger
	r.term++
	if second, _ := c.stream(first); second.Name().Term != 4 || StreamOf(first).IsCurrent() {
		t.Fatal("new calls use the ledger of an earlier term")
	}
	if c.Tick(); old.State() != ledger.Open {
		t.Fatal("a ledger is released while it has a stream")
	}
	first.Leave()
	if c.Tick(); old.State() != ledger.Lost || len(c.all) != 1 {
		t.Errorf("%d ledgers remain, want only the current one", len(c.all))
	}
}

func TestRemoteWitness(t *testing.T) {
	c := newCluster(&fakeReplica{term: 3, leader: "a", isDamaged: true})
	if s, wait := c.stream(nil); s != nil || !wait {
		t.Fatal("calls do not wait for the witness")
	}
	k := c.lastLink()
	k.user.UplinkConnected()
	if want := string(request(ActionOpen, []byte("1"), []byte("7"), []byte("a"))); k.node != "c" || k.sent != want {
		t.Fatalf("sent %q to %s, want %q to the voter that is neither the leader nor suspect", k.sent, k.node, want)
	}
	k.reply(":3\r\n")
	s, _ := c.stream(nil)
	if s.Name().Term != 3 || s.State() != dispatch.LedgerOpen {
		t.Fatalf("the ledger is %+v in the state %d, want an open one in term 3", s.Name(), s.State())
	}
	StreamOf(s).EndLedger()
	c.lastLink().user.UplinkLost(nil)
	c.now = c.now.Add(endRetryInterval)
	c.Tick()
	end := c.lastLink()
	if end.user.UplinkConnected(); len(c.links) != 3 || end.node != "a" || !strings.Contains(end.sent, actionEnd) {
		t.Fatalf("link %d has sent %q to %s, want a second request for the end to the leader", len(c.links), end.sent, end.node)
	}
	if k.reply("$0\r\n\r\n"); s.State() != dispatch.LedgerClosed || !k.closed {
		t.Errorf("the state is %d after the outcomes, want a closed ledger and link", s.State())
	}
}

func TestLedgerMovesToALocalReplicaOnceThatIsCurrent(t *testing.T) {
	c := newCluster(nil)
	c.stream(nil)
	k := c.lastLink()
	k.reply(":3\r\n")
	remote, _ := c.stream(nil)
	for name, r := range map[string]Replica{
		"is missing":             nil,
		"is behind":              &fakeReplica{term: 3, leader: "a", isBehind: true},
		"is damaged":             &fakeReplica{term: 3, leader: "a", isDamaged: true},
		"follows another leader": &fakeReplica{term: 2, leader: "b"},
	} {
		c.replica = r
		c.Tick()
		if s, _ := c.stream(remote); s != remote {
			t.Fatalf("calls leave the remote witness although the replica %s", name)
		}
	}
	c.replica = &fakeReplica{term: 3, leader: "a"}
	c.Tick()
	local, wait := c.stream(remote)
	if wait || StreamOf(local).Replica() != c.replica {
		t.Fatalf("got the witness %v and wait = %t, want the local replica at once", StreamOf(local).Replica(), wait)
	}
	c.Tick()
	if k.closed || remote.State() != dispatch.LedgerOpen {
		t.Fatal("the remote ledger ends while it has a stream")
	}
	remote.Leave()
	c.Tick()
	if !k.closed || len(c.all) != 1 || !StreamOf(local).IsCurrent() {
		t.Errorf("%d ledgers remain, and closed = %t for the link, want only the local ledger", len(c.all), k.closed)
	}
}

func TestCallsWaitLongerIfTheLeaderIsContradicted(t *testing.T) {
	for reply, wantReport := range map[string]string{"$-1\r\n": "", "*2\r\n:4\r\n$1\r\nb\r\n": "a b 4"} {
		c := newCluster(nil)
		c.stream(nil)
		c.lastLink().reply(reply)
		c.now = c.now.Add(maxTraceDelay)
		_, wait := c.stream(nil)
		if c.reported != wantReport || wait != (wantReport != "") || c.HasGivenUp(1) == wait || c.lastLink().node != "b" {
			t.Errorf("%q: reported %q, wait = %t, and asked %s next", reply, c.reported, wait, c.lastLink().node)
		}
	}
}

func TestServiceOpensOneLedger(t *testing.T) {
	for name, test := range map[string]struct {
		replica Replica
		want    string
	}{
		"a follower":        {&fakeReplica{term: 3, leader: "a"}, ":3\r\n"},
		"of another leader": {&fakeReplica{term: 4, leader: "b"}, "*2\r\n:4\r\n$1\r\nb\r\n"},
		"damaged":           {&fakeReplica{term: 4, leader: "b", isDamaged: true}, "$-1\r\n"},
		"no replica":        {nil, "$-1\r\n"},
	} {
		sent := ""
		s := NewService(newCluster(test.replica), nil, func(r resp.Reply) { sent += string(r.Bytes) })
		var w resp.Writer
		args := [][]byte{[]byte("1"), []byte("7"), []byte("a")}
		if !s.Serve(ActionOpen, args, &w) || string(w.Buf) != test.want {
			t.Errorf("%s: got %q, want %q", name, w.Buf, test.want)
		}
		if !s.HasLedger() {
			if s.Serve(actionUpdate, args[:1], &w) {
				t.Errorf("%s: an update is accepted without a ledger", name)
			}
			continue
		}
		r := test.replica.(*fakeReplica)
		r.ledger.CloseWith(resp.Reply{})
		r.onEnd()
		r.onEnd()
		if want := "$0\r\n\r\n"; sent != want || s.Serve(ActionOpen, args, &w) {
			t.Errorf("%s: sent %q, want %q once, and no second ledger", name, sent, want)
		}
	}
}
