package stalemap

import (
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/node"
)

// mapOf returns the map of node a in which shard i has slot i, and the leader that letter i names.
func mapOf(leaders string) *node.ClusterMap {
	m := &node.ClusterMap{Self: "a"}
	for i, leader := range leaders {
		m.Shards = append(m.Shards, node.ClusterShard{Leader: string(leader), Slots: []cluster.Range{{From: uint16(i), To: uint16(i)}}})
	}
	return m
}

func TestLostSlots(t *testing.T) {
	var h History
	m := mapOf("aabc")
	current := func() *node.ClusterMap { return m }
	h.Observe(m)
	old, broadcaster := &Pipeline{Known: h.Now()}, &Pipeline{Known: h.Now()}
	expect := func(name string, p *Pipeline, policy Policy, slot int, want bool) {
		t.Helper()
		if got := p.Covers(policy, slot, &h, current); got != want {
			t.Errorf("%s: Covers = %t, want %t", name, got, want)
		}
	}
	expect("a slot that the node has never held", broadcaster, LostSlots, 3, false)

	m = mapOf("abbc")
	expect("before the move is observed", old, LostSlots, 1, true)
	h.Observe(m)
	expect("after that", old, LostSlots, 1, true)
	expect("a client that has ignored the map", broadcaster, LostSlots, 1, false)
	expect("a later connection", &Pipeline{Known: h.Now()}, LostSlots, 1, false)
	expect("another policy", &Pipeline{Known: h.Now()}, AllSlots, 3, true)
	expect("no policy", old, NoSlots, 1, false)

	h.Observe(mapOf("abac"))
	h.Observe(m)
	expect("a slot that has come and gone", old, LostSlots, 2, true)
	expect("the first lost slot, later", old, LostSlots, 1, true)
}

func TestHandoversAreReportedOnce(t *testing.T) {
	var h History
	h.Observe(mapOf("aab"))
	known := h.Now()
	for _, step := range []struct {
		leaders string
		want    bool
	}{{"abb", false}, {"abc", false}, {"dbc", true}, {"dbc", false}} {
		if got := h.TakeHandover(&known, mapOf(step.leaders)); got != step.want {
			t.Errorf("%s: got %t, want %t", step.leaders, got, step.want)
		}
	}
}

func TestRedirectedSlotsAreRemembered(t *testing.T) {
	var p Pipeline
	now := time.Unix(1, 0)
	p.NoteRedirection(7, now)
	if !p.IsRedirected(7, now) || p.IsRedirected(8, now) || p.IsRedirected(7, now.Add(redirectMemory)) {
		t.Error("want only slot 7 to be redirected, and only for redirectMemory")
	}
	for slot := range 2 * maxRedirectedSlots {
		p.NoteRedirection(100+slot, now)
	}
	if !p.IsRedirected(8, now) || len(p.redirectedSlots) != maxRedirectedSlots {
		t.Errorf("%d slots are remembered, want the limit, and all slots to be redirected", len(p.redirectedSlots))
	}
	later := now.Add(redirectMemory)
	if p.NoteRedirection(9, later); p.IsRedirected(7, later) {
		t.Error("a new redirection has revived an old one")
	}
}

func TestPipelineSpansInputs(t *testing.T) {
	var p Pipeline
	p.NoteInput(3, true)
	p.NoteInput(5, false) // calls are unfinished
	p.SetHasInput(true)
	p.NoteInput(6, true) // a command has arrived in part
	if got := p.Length(7); got != 4 || !p.Examines() || p.Examines() {
		t.Errorf("the length is %d, want 4, and one examination", got)
	}
	p.SetHasInput(false)
	if p.NoteInput(7, true); p.Length(7) != 0 {
		t.Errorf("a new pipeline has %d commands", p.Length(7))
	}
}

func TestOutageEnds(t *testing.T) {
	start := time.Unix(1, 0)
	for name, test := range map[string]struct {
		term         uint64
		after        time.Duration
		isDown, want bool
	}{
		"at first":             {1, outageRetryDelay - 1, false, true},
		"in a new term":        {2, 0, true, false},
		"after the delay":      {1, outageRetryDelay, false, false},
		"with a failed leader": {1, outageRetryDelay, true, true},
	} {
		var x Outages
		x.Add(1, 1, start)
		if got := x.Lasts(1, test.term, start.Add(test.after), func() bool { return test.isDown }); got != test.want || x.Has(1) != got {
			t.Errorf("%s: Lasts = %t and Has = %t, want %t", name, got, x.Has(1), test.want)
		}
	}
}
