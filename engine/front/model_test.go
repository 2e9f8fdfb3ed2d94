package front

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// content is the model's state of one key.
type content struct {
	value   string
	expire  int64
	deleted bool
}

func contentOf(it Item) content {
	if it.Tombstone {
		return content{deleted: true}
	}
	return content{value: string(it.Value), expire: it.Expire}
}

// walkRecord is a record that a walk returned, or is expected to return.
type walkRecord struct {
	pos Position
	key string
	content
}

func compareRecords(a, b walkRecord) int {
	if c := a.pos.compare(b.pos); c != 0 {
		return c
	}
	return bytes.Compare([]byte(a.key), []byte(b.key))
}

type modelSpace struct {
	sp      *Space
	current map[string]content // live keys
	stored  map[string]content // the contents of the store
}

type modelWalk struct {
	w    *Walk
	want []walkRecord
	got  []walkRecord
	more bool
}

// model drives a front together with maps that hold the current and the stored state of every key.
type model struct {
	t      testing.TB
	f      *Front
	pick   func(n int) int // returns a random number in [0, n)
	keys   []string
	spaces []*modelSpace
	next   uint32
	clock  uint32
	views  []*modelWalk

	checkpoint *modelWalk
	covered    []*modelSpace // the namespaces in the checkpoint
	settling   bool
	durable    bool

	build     *FilterBuild // in progress
	unscanned []string     // the keys that the build has not yet looked up in the store

	commits, evictions int
}

func strongHash(key []byte) uint64 {
	h := fnv.New64a()
	h.Write(key)
	return h.Sum64() >> 16
}

// weakHash has few values, so that keys collide and segments split down to single hashes.
func weakHash(key []byte) uint64 { return strongHash(key) % 5 << 45 }

func modelSlot(key []byte) uint16 { return [...]uint16{0, 1, 700, Slots - 1}[strongHash(key)&3] }

func newModel(t testing.TB, pick func(int) int, keys int, hash func([]byte) uint64) *model {
	f, err := New(Options{Reserve: 4 << 30, Hash: hash, Slot: modelSlot})
	if err != nil {
		t.Fatal(err)
	}
	f.SetFilterLimit(1 << 20)
	m := &model{t: t, f: f, pick: pick}
	for i := range keys {
		m.keys = append(m.keys, fmt.Sprintf("key%0*d", 1+i%7*5, i))
	}
	for range 3 {
		m.spaces = append(m.spaces, m.newSpace())
	}
	return m
}

func (m *model) close() {
	if err := m.f.Close(); err != nil {
		m.t.Fatal(err)
	}
}

func (m *model) newSpace() *modelSpace {
	m.next++
	return &modelSpace{sp: m.f.AddSpace(m.next-1, nil, 0), current: map[string]content{}, stored: map[string]content{}}
}

func (m *model) must(err error) {
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *model) find(s *modelSpace, key string) Loc {
	k := []byte(key)
	return m.f.Find(s.sp, modelSlot(k), m.f.hash(s.sp, k), k)
}

// warm is like find, but first fills the front from the store if the key may exist only there.
func (m *model) warm(s *modelSpace, key string) Loc {
	l := m.find(s, key)
	if l.Known() || l.Final() {
		return l
	}
	it := Item{Tombstone: true}
	if c, ok := s.stored[key]; ok {
		it = Item{Kind: value.String, Value: []byte(c.value), Expire: c.expire}
	}
	m.must(m.f.Fill(&l, it, m.clock))
	return m.find(s, key)
}

func (m *model) value() []byte {
	n := m.pick(40)
	switch m.pick(40) {
	case 0:
		n = 900 + m.pick(300)
	case 1:
		n = 30000 + m.pick(10000)
	case 2:
		n = 100000
	}
	return bytes.Repeat([]byte{byte(m.pick(256))}, n)
}

func (m *model) step() {
	s := m.spaces[m.pick(len(m.spaces))]
	key := m.keys[m.pick(len(m.keys))]
	m.clock++
	switch op := m.pick(100); {
	case op < 30:
		l := m.warm(s, key)
		it := Item{Kind: value.String, Value: m.value(), Expire: int64(m.pick(2) * m.pick(1000))}
		m.must(m.f.Put(&l, it, m.clock))
		s.current[key] = contentOf(it)
	case op < 45:
		if l := m.warm(s, key); l.Known() && !m.f.Item(&l).Tombstone {
			m.must(m.f.Remove(&l, m.clock))
			delete(s.current, key)
		}
	case op < 55:
		m.grow(s, key)
	case op < 62:
		m.warm(s, key)
	case op < 65:
		if m.f.Evict(int64(m.pick(20000)), 1+m.pick(4), m.rank()) > 0 {
			m.evictions++
		}
	case op < 72:
		m.stepCheckpoint()
	case op < 74:
		if len(m.views) < 3 {
			m.begin(&m.views)
		}
	case op < 80:
		if len(m.views) > 0 {
			m.stepView(m.pick(len(m.views)))
		}
	case op < 83:
		m.stepFilter()
	case op < 88:
		m.f.Compact(1 + m.pick(50))
	case op == 88 && m.pick(20) == 0:
		i := slices.Index(m.spaces, s)
		m.f.DropSpace(s.sp)
		m.spaces[i] = m.newSpace()
	case op < 95:
		m.f.Free(1 + m.pick(30))
	default:
		m.checkKey(s, key)
	}
}

// stepFilter advances the build of a filter by some keys, so that all other operations can come in between.
func (m *model) stepFilter() {
	if m.build == nil {
		if b, ok := m.f.BeginFilterBuild(); ok {
			m.build, m.unscanned = &b, m.keys
		}
		return
	}
	n := min(1+m.pick(len(m.keys)), len(m.unscanned))
	if i := slices.IndexFunc(m.spaces, func(s *modelSpace) bool { return s.sp == m.build.Space }); i >= 0 {
		for _, key := range m.unscanned[:n] {
			l := m.find(m.spaces[i], key)
			if _, stored := m.spaces[i].stored[key]; stored && l.Slot >= m.build.From && l.Slot < m.build.To {
				m.f.AddToFilter(*m.build, l.Slot, l.Hash)
			}
		}
	}
	if m.unscanned = m.unscanned[n:]; len(m.unscanned) == 0 || m.pick(10) == 0 {
		m.f.EndFilterBuild(*m.build, len(m.unscanned) == 0)
		m.build = nil
	}
}

// rank returns a function that ranks entries by age, or sometimes nil, which evicts only tombstones.
func (m *model) rank() func(use uint32) uint32 {
	if m.pick(4) == 0 {
		return nil
	}
	return func(use uint32) uint32 { return m.clock - use }
}

func (m *model) grow(s *modelSpace, key string) {
	l := m.warm(s, key)
	if !l.Known() || m.f.Item(&l).Tombstone {
		return
	}
	c := s.current[key]
	n := len(c.value) + m.pick(50) - 10
	if m.pick(10) == 0 {
		n += m.pick(100000)
	}
	n = max(n, 0)
	b, err := m.f.Grow(&l, n, value.Natural, m.clock)
	m.must(err)
	want := make([]byte, n)
	copy(want, c.value)
	if !bytes.Equal(b, want) {
		m.t.Fatalf("Grow of %q to %d: the old bytes changed, or the new bytes are not zero", key, n)
	}
	if n > 0 {
		at := m.pick(n)
		b[at], want[at] = 'x', 'x'
	}
	c.value = string(want)
	s.current[key] = c
}

// entries returns the front's entries in walk order. If dirty is set, it returns only the dirty ones.
func (m *model) entries(spaces []*modelSpace, dirty bool) (list []walkRecord) {
	for _, s := range spaces {
		for _, key := range m.keys {
			if l := m.find(s, key); l.Known() && (!dirty || m.f.Dirty(&l)) {
				list = append(list, walkRecord{Position{s.sp.Number, l.Slot, l.Hash}, key, contentOf(m.f.Item(&l))})
			}
		}
	}
	slices.SortFunc(list, compareRecords)
	return list
}

func (m *model) begin(views *[]*modelWalk) {
	spaces := slices.Clone(m.spaces[:1+m.pick(len(m.spaces))])
	slices.SortFunc(spaces, func(a, b *modelSpace) int { return int(a.sp.Number) - int(b.sp.Number) })
	w := &modelWalk{want: m.entries(spaces, false), more: true}
	var list []*Space
	for _, s := range spaces {
		list = append(list, s.sp)
	}
	w.w = m.f.BeginView(list)
	*views = append(*views, w)
}

func (m *model) advance(w *modelWalk) {
	_, _, w.more = w.w.Step(1+m.pick(20), func(r Record) {
		w.got = append(w.got, walkRecord{r.Position, string(r.Key), contentOf(r.Item)})
	})
	m.must(w.w.Err())
	if w.more {
		return
	}
	if !slices.Equal(w.got, w.want) {
		m.t.Fatalf("the walk returned %d records, want %d: %v", len(w.got), len(w.want), difference(w.got, w.want))
	}
}

func difference(got, want []walkRecord) string {
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			return fmt.Sprintf("at record %d: got %.200v, want %.200v", i, got[min(i, len(got)):min(i+2, len(got))], want[min(i, len(want)):min(i+2, len(want))])
		}
	}
	return "none"
}

func (m *model) stepView(i int) {
	v := m.views[i]
	if m.pick(40) != 0 { // occasionally end a view early
		if m.advance(v); v.more {
			return
		}
	}
	v.w.End()
	m.views = slices.Delete(m.views, i, i+1)
}

// stepCheckpoint begins, advances, commits or aborts a checkpoint.
func (m *model) stepCheckpoint() {
	c := m.checkpoint
	switch {
	case c == nil:
		c = &modelWalk{want: m.entries(m.spaces, true), more: true}
		c.w = m.f.BeginCheckpoint()
		m.checkpoint, m.settling = c, false
		m.covered = slices.Clone(m.spaces)
	case m.settling:
		if !c.w.Settle(m.durable, 1+m.pick(20000)) {
			m.checkpoint = nil
		}
	case c.more && m.pick(60) != 0:
		for range 1 + m.pick(20) { // most steps cover only empty slots
			if m.advance(c); !c.more {
				break
			}
		}
	default:
		m.settling, m.durable = true, !c.more
		if m.durable {
			m.commit(c.got)
			m.commits++
		}
	}
}

func (m *model) commit(records []walkRecord) {
	for _, r := range records {
		i := slices.IndexFunc(m.covered, func(s *modelSpace) bool { return s.sp.Number == r.pos.Space })
		if r.deleted {
			delete(m.covered[i].stored, r.key)
		} else {
			m.covered[i].stored[r.key] = r.content
		}
	}
}

func (m *model) checkKey(s *modelSpace, key string) {
	current, live := s.current[key]
	stored, have := s.stored[key]
	l := m.find(s, key)
	switch {
	case l.Known():
		got := contentOf(m.f.Item(&l))
		if got.deleted == live || live && got != current {
			m.t.Fatalf("E1: %q is %.60v in the front, want %.60v (exists: %t)", key, got, current, live)
		}
		if !m.f.Dirty(&l) && (got.deleted == have || have && got != stored) {
			m.t.Fatalf("E2: %q is clean with %.60v, but the store has %.60v (exists: %t)", key, got, stored, have)
		}
	case l.Final():
		if live || have {
			m.t.Fatalf("a miss of %q is final, but the key is stored (%t) or live (%t)", key, have, live)
		}
	case live != have || current != stored:
		m.t.Fatalf("E3: %q is not in the front and should be %.60v (exists: %t), but the store has %.60v (exists: %t)", key, current, live, stored, have)
	}
}

func (m *model) checkAll() {
	var complete = true
	for _, s := range m.spaces {
		var timed, size int64
		slots := map[uint16]uint32{}
		for _, key := range m.keys {
			m.checkKey(s, key)
			if c, ok := s.current[key]; ok {
				slots[modelSlot([]byte(key))]++
				size += DataBytes(len(key), len(c.value), c.expire)
				if c.expire != 0 {
					timed++
				}
			}
		}
		if s.sp.Len() != int64(len(s.current)) || s.sp.Timed() != timed {
			m.t.Fatalf("Len %d, want %d; Timed %d, want %d", s.sp.Len(), len(s.current), s.sp.Timed(), timed)
		}
		if s.sp.growth != size {
			m.t.Fatalf("the namespace has grown by %d bytes, want %d", s.sp.growth, size)
		}
		for n := range uint16(Slots) {
			if s.sp.SlotLen(n) != slots[n] {
				m.t.Fatalf("slot %d: %d keys, want %d", n, s.sp.SlotLen(n), slots[n])
			}
			complete = complete && s.sp.Complete(n)
		}
	}
	if m.f.AllComplete() != complete {
		m.t.Fatalf("AllComplete is %t, want %t", !complete, complete)
	}
	checkStats(m.t, m.f)
}

// checkStats recomputes the values that Stats reports, and compares them.
func checkStats(t testing.TB, f *Front) {
	for i := range f.segments {
		if s := &f.segments[i]; s.table != 0 && s.n > 0 && f.spaces[s.space].nextUsedSlot(s.slot) != s.slot {
			t.Fatalf("slot %d has entries, but scans would skip it", s.slot)
		}
	}
	t.Helper()
	var entries, live, keys, dirty, tombstones int64
	for i := range f.segments {
		s := &f.segments[i]
		if s.table == 0 {
			continue
		}
		live += int64(blockSize(tableHeader + cellsOf(s.homes)*8))
		n := uint16(0)
		last := cell(0)
		for _, c := range f.cells(s) {
			if c == 0 {
				continue
			}
			n++
			if cellFP(c) < cellFP(last) {
				t.Fatalf("segment %d: cells out of order", i)
			}
			last = c
			r := cellRef(c)
			m := f.arena.meta(r)
			entries++
			size := int64(blockSize(f.arena.blockLen(r)))
			live += size
			if blockType(m) == blockTombstone {
				tombstones += size
			}
			if tagOf(m) != Clean {
				keys++
				dirty += size
				if s.dirty[tagOf(m)-1]&partOf(cellFP(c)) == 0 {
					t.Fatalf("segment %d has an entry with dirty tag %d, which its dirty mask omits", i, tagOf(m))
				}
			}
		}
		if n != s.n {
			t.Fatalf("segment %d records %d cells, but has %d", i, s.n, n)
		}
	}
	live += f.heldBytes()
	got := f.Stats()
	if got.Entries != entries || got.DirtyKeys != keys || got.DirtyBytes != dirty || got.Live != live || got.Tombstones != tombstones {
		t.Fatalf("Stats %+v, counted entries %d, dirty keys %d, dirty bytes %d, live %d", got, entries, keys, dirty, live)
	}
	if got.Resident+got.Spilled < got.Live {
		t.Fatalf("resident %d below live %d", got.Resident, got.Live)
	}
}

// finish completes all walks, deletes all keys, and checks that the front is empty.
func (m *model) finish() {
	m.checkAll()
	for len(m.views) > 0 {
		m.stepView(0)
	}
	for m.checkpoint != nil {
		m.stepCheckpoint()
	}
	for _, s := range m.spaces {
		for key := range maps.Clone(s.current) {
			l := m.warm(s, key)
			m.must(m.f.Remove(&l, m.clock))
			delete(s.current, key)
		}
	}
	m.checkAll()
	for i := 0; i == 0 || m.f.DirtyBytes() > 0; i++ { // a checkpoint may be aborted
		if i > 100 {
			m.t.Fatal("entries are still dirty after 100 checkpoints")
		}
		m.stepCheckpoint()
		for m.checkpoint != nil {
			m.stepCheckpoint()
		}
		for m.f.Free(1000) {
		}
	}
	for m.f.Stats().Entries > 0 { // clean tombstones that fills inserted
		if m.f.Evict(1<<40, 1000, m.rank()) == 0 {
			m.t.Fatalf("%d entries cannot be evicted", m.f.Stats().Entries)
		}
	}
	m.checkAll()
	if s := m.f.Stats(); s.Live != 0 || s.DirtyKeys != 0 || s.Doomed != 0 || s.Tombstones != 0 {
		m.t.Fatalf("stats after deleting all keys: %+v, want an empty front", s)
	}
}

// Checks the invariants E1, E2 and E3 against a model, in short random runs that rapid can shrink.
func TestFrontMatchesModel(t *testing.T) {
	for name, hash := range map[string]func([]byte) uint64{"strong": strongHash, "weak": weakHash} {
		t.Run(name, func(t *testing.T) {
			rapid.Check(t, func(rt *rapid.T) {
				pick := func(n int) int { return rapid.IntRange(0, n-1).Draw(rt, "") }
				m := newModel(t, pick, 30, hash)
				defer m.close()
				m.t = rapidTB{t, rt}
				for range rapid.IntRange(1, 300).Draw(rt, "steps") {
					m.step()
				}
				m.checkAll()
			})
		})
	}
}

// rapidTB reports failures to rapid, which shrinks the failing input.
type rapidTB struct {
	testing.TB
	rt *rapid.T
}

func (f rapidTB) Helper()                      {}
func (f rapidTB) Fatal(args ...any)            { f.rt.Fatal(args...) }
func (f rapidTB) Fatalf(form string, a ...any) { f.rt.Fatalf(form, a...) }

// Like TestFrontMatchesModel, but in long runs with enough keys to split segments.
func TestFrontMatchesModelInLongRuns(t *testing.T) {
	for seed := range long.Shrink(long.Or[uint64](4, 2), 1) {
		r := rand.New(rand.NewPCG(seed, 1))
		m := newModel(t, r.IntN, []int{20, 400, 3000, 6000}[seed], []func([]byte) uint64{strongHash, weakHash, strongHash, strongHash}[seed])
		for i := range long.Or(40000, 20000) / raceFactor {
			m.step()
			if i%4000 == 0 {
				m.checkAll()
			}
		}
		if m.commits < 10/raceFactor || m.evictions < 50/raceFactor {
			t.Fatalf("only %d checkpoints and %d evictions", m.commits, m.evictions)
		}
		m.finish()
		m.close()
	}
}
