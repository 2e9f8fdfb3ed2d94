package stalemap

import (
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/internal/clustering/membership"
)

// observe shows node "a" a map in which each letter of masters has one slot.
func observe(h *History, masters string) {
	m := &membership.ClusterMap{Self: "a"}
	for slot, id := range masters {
		only := metadata.Range{From: uint16(slot), To: uint16(slot)}
		m.Shards = append(m.Shards, membership.ClusterShard{Leader: string(id), Slots: []metadata.Range{only}})
	}
	h.Observe(func() *membership.ClusterMap { return m })
}

func TestLossesAndHandovers(t *testing.T) {
	var h History
	observe(&h, "aab")
	known := h.Now()
	for _, step := range []struct {
		masters                    string
		hasLost, isHandover, leads bool
	}{
		{"aab", false, false, true},
		{"abb", true, false, true},
		{"aab", false, false, true},
		{"acb", true, true, true},
		{"acd", true, false, true},
		{"ccd", true, false, false},
	} {
		observe(&h, step.masters)
		if got := h.HasLost(1, known); got != step.hasLost || h.HasLost(1, h.Now()) {
			t.Errorf("%s: HasLost = %v, want %v, and false for a new connection", step.masters, got, step.hasLost)
		}
		if got := h.TakeHandover(&known); got != step.isHandover {
			t.Errorf("%s: TakeHandover = %v, want %v", step.masters, got, step.isHandover)
		}
		if got := h.IsMaster(); got != step.leads {
			t.Errorf("%s: IsMaster = %v, want %v", step.masters, got, step.leads)
		}
	}
}

func TestFollowsFormerMap(t *testing.T) {
	var h History
	observe(&h, "aabbcc")
	connected := h.Now()
	observe(&h, "abbbdd")
	for _, c := range []struct {
		slots []uint16
		want  bool
	}{{[]uint16{0, 1}, true}, {[]uint16{4, 5}, true}, {[]uint16{2, 3}, false}, {[]uint16{0, 1, 2}, false}} {
		if got := h.FollowsFormerMap(c.slots, connected); got != c.want || h.FollowsFormerMap(c.slots, h.Now()) {
			t.Errorf("FollowsFormerMap(%v) = %v, want %v, and false for a new connection", c.slots, got, c.want)
		}
	}
}

func TestRedirectionsOfEverNewSlotsCountAsIgnored(t *testing.T) {
	var r Redirections
	epoch, now := Epoch{changes: 1}, time.Now()
	for slot := range maxStrikes + 1 {
		got := r.Examines(epoch, now) && r.AreIgnored([]uint16{uint16(slot)}, now)
		if want := slot == maxStrikes; got != want {
			t.Errorf("after %d redirections: ignored = %v, want %v", slot, got, want)
		}
		r.Add(slot, "b", Epoch{}, epoch, now)
		now = now.Add(reloadTime)
	}
	for range maxExaminations + 1 {
		r.Examines(epoch, now)
	}
	if r.Any() {
		t.Error("a client that gets no more redirections is still examined")
	}
}

func TestOnePipelinePerReloadTimeGetsEqualErrors(t *testing.T) {
	var r Redirections
	epoch, now := Epoch{changes: 1}, time.Now()
	want := func(slot int, master string, connected Epoch, want int) {
		t.Helper()
		if got := r.Add(slot, master, connected, epoch, now); got != want {
			t.Errorf("the redirection of slot %d to %s names slot %d, want %d", slot, master, got, want)
		}
	}
	want(1, "b", epoch, 1)
	want(2, "b", epoch, 2) // the connection is younger than the move

	want(1, "b", Epoch{}, 1)
	want(2, "b", Epoch{}, 1)
	want(3, "c", Epoch{}, 3)
	r.BeginPipeline()
	want(2, "b", Epoch{}, 2) // a client that learns one slot from each error makes progress
	want(4, "b", Epoch{}, 4)

	now = now.Add(reloadTime)
	r.BeginPipeline()
	want(5, "b", Epoch{}, 5)
	want(6, "b", Epoch{}, 5)
}
