package collection

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

type modelPending struct {
	holder string
	time   int64
	count  uint64
}

// modelGroup is the model of a consumer group.
type modelGroup struct {
	last      value.EntryID
	read      int64
	consumers map[string][2]int64
	pending   map[value.EntryID]modelPending
}

func randomID(r *rand.Rand) value.EntryID {
	id := value.EntryID{Ms: uint64(r.IntN(3000)) << r.IntN(3), Seq: uint64(r.IntN(3))}
	if r.IntN(50) == 0 {
		id = value.EntryID{Ms: r.Uint64(), Seq: r.Uint64()}
	}
	return id
}

func TestGroupsMatchModel(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	for seed := range long.Or[uint64](4, 1) {
		r := rand.New(rand.NewPCG(seed, 12))
		m := newMemHome(t)
		var s Stream
		s.Open(m)
		model := map[string]*modelGroup{}
		for i := range rounds {
			name := fmt.Sprint("group", r.IntN(4))
			g, ok := s.Group([]byte(name))
			want := model[name]
			if ok != (want != nil) {
				t.Fatalf("Group(%s) reports existence %v, want %v", name, ok, !ok)
			}
			switch {
			case !ok:
				s.AddGroup([]byte(name), value.EntryID{Ms: 7}, int64(i))
				model[name] = &modelGroup{value.EntryID{Ms: 7}, int64(i), map[string][2]int64{}, map[value.EntryID]modelPending{}}
			case r.IntN(400) == 0:
				s.RemoveGroup([]byte(name), g)
				delete(model, name)
			case r.IntN(40) == 0:
				g.Last, g.Read = randomID(r), EntriesUnknown
				s.SetGroup([]byte(name), g)
				want.last, want.read = g.Last, g.Read
			default:
				changeGroup(t, &s, g, want, r, growing(i))
			}
			if i%97 == 0 {
				m.checkStream()
				checkGroups(t, &s, model, r)
			}
		}
		for name := range maps.Clone(model) {
			g, _ := s.Group([]byte(name))
			s.RemoveGroup([]byte(name), g)
		}
		if m.checkStream(); len(m.nodes) > 0 {
			t.Fatalf("%d nodes are left after removing all groups, want 0", len(m.nodes))
		}
	}
}

func changeGroup(t *testing.T, s *Stream, g Group, model *modelGroup, r *rand.Rand, growing bool) {
	t.Helper()
	name := fmt.Sprint("consumer", r.IntN(12))
	if r.IntN(20) == 0 {
		name = strings.Repeat(name, 200)
	}
	c, ok := s.Consumer(g, []byte(name))
	if times, exists := model.consumers[name]; ok != exists || ok && (c.Seen != times[0] || c.Active != times[1]) {
		t.Fatalf("%.20s is %+v, %v, want %v, %v", name, c, ok, times, exists)
	}
	if !ok {
		c = s.AddConsumer(g, []byte(name), int64(r.IntN(1000)), NeverActive)
		model.consumers[name] = [2]int64{c.Seen, c.Active}
	}
	if r.IntN(150) == 0 {
		s.RemoveConsumer(g, []byte(name), c)
		delete(model.consumers, name)
		maps.DeleteFunc(model.pending, func(_ value.EntryID, p modelPending) bool { return p.holder == name })
		return
	}
	for range 1 + r.IntN(5) {
		id := randomID(r)
		if growing {
			p := Pending{ID: id, Time: int64(r.IntN(1 << 40)), Count: uint64(r.IntN(300))}
			s.Deliver(g, c, p)
			model.pending[id] = modelPending{name, p.Time, p.Count}
			c.Active = p.Time
			s.SetConsumer(g, []byte(name), c)
			model.consumers[name] = [2]int64{c.Seen, c.Active}
			continue
		}
		for have := range s.PendingFrom(g, id) {
			id = have.ID
			break
		}
		if _, exists := model.pending[id]; r.IntN(12) == 0 {
			last := modelPending{time: firstReleased - 1}
			for _, p := range model.pending {
				if p.holder == "" {
					last.time = max(last.time, p.time)
				}
			}
			s.Release(g, id, 5)
			if p, ok := s.Pending(g, id); !ok || !p.Released() || !exists && p.Time <= last.time || exists && p.Time <= last.time && model.pending[id].time != last.time {
				t.Fatalf("after Release: Pending returned %+v, %v; the previous release time is %d", p, ok, last.time)
			} else {
				model.pending[id] = modelPending{"", p.Time, 5}
			}
			continue
		}
		if _, want := model.pending[id]; s.Acknowledge(g, id) != want {
			t.Fatalf("Acknowledge(%v) = %v, want %v", id, !want, want)
		}
		delete(model.pending, id)
	}
}

func checkGroups(t *testing.T, s *Stream, model map[string]*modelGroup, r *rand.Rand) {
	t.Helper()
	names := slices.Sorted(maps.Keys(model))
	for name, g := range s.Groups() {
		if string(name) != names[0] {
			t.Fatalf("group %s, want %s", name, names[0])
		}
		names = names[1:]
		var other Stream // a second handle, so that the iteration is not disturbed
		other.Open(s.home)
		want := model[string(name)]
		if g.Last != want.last || g.Read != want.read {
			t.Fatalf("%s is %+v, want %v, %v", name, g, want.last, want.read)
		}
		checkGroup(t, &other, g, want, randomID(r))
	}
	if len(names) > 0 || s.GroupCount() != len(model) {
		t.Fatalf("Groups omitted %v; GroupCount() = %d, want %d", names, s.GroupCount(), len(model))
	}
}

func checkGroup(t *testing.T, s *Stream, g Group, model *modelGroup, from value.EntryID) {
	t.Helper()
	ids := slices.SortedFunc(maps.Keys(model.pending), value.EntryID.Compare)
	if last, ok := s.LastPending(g); ok != (len(ids) > 0) || ok && last != ids[len(ids)-1] {
		t.Fatalf("LastPending returned %v, %v, want the last of %d pending entries", last, ok, len(ids))
	}
	if s.PendingCount(g) != len(ids) || s.ConsumerCount(g) != len(model.consumers) {
		t.Fatalf("%d pending, %d consumers, want %d, %d", s.PendingCount(g), s.ConsumerCount(g), len(ids), len(model.consumers))
	}
	at, _ := slices.BinarySearchFunc(ids, from, value.EntryID.Compare)
	all := slices.Collect(s.PendingFrom(g, from))
	if len(all) != len(ids)-at {
		t.Fatalf("%d entries are pending from %v, want %d", len(all), from, len(ids)-at)
	}
	if s.IsOrdered(g) {
		slices.SortStableFunc(ids, func(a, b value.EntryID) int { return cmp.Compare(model.pending[a].time, model.pending[b].time) })
		var last *Pending
		for {
			some := s.LongestPending(g, last, 7)
			for _, p := range some {
				if p.ID != ids[0] || p.Time != model.pending[p.ID].time {
					t.Fatalf("LongestPending returned %+v, want %v", p, ids[0])
				}
				ids = ids[1:]
			}
			if len(some) < 7 {
				break
			}
			last = &some[6]
		}
		if len(ids) > 0 {
			t.Fatalf("LongestPending omitted %d entries", len(ids))
		}
		ids = slices.SortedFunc(maps.Keys(model.pending), value.EntryID.Compare)
	}
	held := map[string][]value.EntryID{}
	for i, p := range all {
		want := model.pending[ids[at+i]]
		holder := string(s.Holder(g, p))
		if p.ID != ids[at+i] || holder != want.holder || p.Time != want.time || p.Count != want.count {
			t.Fatalf("%+v for %.20s, want %v, %+v", p, holder, ids[at+i], want)
		}
		held[holder] = append(held[holder], p.ID)
	}
	var consumers []string
	for name, c := range s.Consumers(g) {
		consumers = append(consumers, string(name))
		if have := slices.Collect(s.HeldFrom(g, c, from)); !slices.Equal(have, held[string(name)]) {
			t.Fatalf("%.20s has %v, want %v", name, have, held[string(name)])
		}
	}
	if !slices.Equal(consumers, slices.Sorted(maps.Keys(model.consumers))) {
		t.Fatalf("got consumers %.100q, want %.100q", consumers, slices.Sorted(maps.Keys(model.consumers)))
	}
}

// A group whose highest consumer number is in use assigns the unused lower numbers.
func TestConsumerNumbersAreReused(t *testing.T) {
	var s Stream
	s.Open(newMemHome(t))
	g := s.AddGroup([]byte("g"), value.EntryID{}, 0)
	for _, name := range []string{"1", "2", "3"} {
		s.AddConsumer(g, []byte(name), 0, 0)
	}
	s.addName(g.number, []byte("last"), maxMemberNumber, Consumer{number: maxMemberNumber}.record())
	s.save()
	if c := s.AddConsumer(g, []byte("4"), 0, 0); c.number != 4 {
		t.Fatalf("the new consumer has number %d, want 4", c.number)
	}
	c, _ := s.Consumer(g, []byte("2"))
	s.RemoveConsumer(g, []byte("2"), c)
	if c := s.AddConsumer(g, []byte("5"), 0, 0); c.number != 2 {
		t.Fatalf("the new consumer has number %d, want 2", c.number)
	}
	last, _ := s.Consumer(g, []byte("last"))
	s.Deliver(g, last, Pending{ID: value.EntryID{Ms: 1}})
	if n := s.HeldCount(g, last); n != 1 {
		t.Fatalf("the consumer with the highest number has %d pending entries, want 1", n)
	}
}
