package reads

import (
	"math/rand/v2"
	"testing"
)

// modelEntry is an entry in the notation of appendEntries.
type modelEntry struct {
	term uint64
	key  rune
}

type modelReplica struct {
	entries []modelEntry
	log     Log
	applied uint64
	link    Follower
}

func (r *modelReplica) last() uint64 { return uint64(len(r.entries)) }

func (r *modelReplica) store(index uint64, e modelEntry, undecoded bool) {
	r.entries = append(r.entries[:index-1], e)
	r.log.Append(Entry{Position{index, e.term}, e.key != '^', e.key == '^', keysOf(e.key), undecoded}, r.applied)
}

// version returns the index of the last applied entry that has changed a key.
func (r *modelReplica) version(key rune) uint64 {
	index := r.applied
	for index > 0 && r.entries[index-1].key != key && r.entries[index-1].key != '*' {
		index--
	}
	return index
}

// match returns the length of the common prefix of two logs.
func (r *modelReplica) match(other *modelReplica) uint64 {
	n := min(r.last(), other.last())
	for n > 0 && r.entries[n-1] != other.entries[n-1] {
		n--
	}
	return n
}

type modelRead struct {
	replica *modelReplica
	floors  map[rune]uint64 // for each key, the highest version on any replica when the read arrived
	proof   Proof
}

// model is a group whose replicas store, decode and apply entries in a random order. Any replica may apply a committed entry first,
// as after a release. Leadership is always confirmed.
type model struct {
	t            *testing.T
	rng          *rand.Rand
	replicas     []*modelReplica
	leader       *modelReplica
	term, commit uint64
	proven       []modelRead
	bypassed     int // the reads that were answered before their index was applied
}

func (m *model) randomKey(keys string) rune { return rune(keys[m.rng.IntN(len(keys))]) }

func (m *model) isQuorum(member func(*modelReplica) bool) bool {
	count := 0
	for _, r := range m.replicas {
		if member(r) {
			count++
		}
	}
	return count > len(m.replicas)/2
}

func (m *model) elect(candidate *modelReplica) {
	_, own := candidate.log.Committed()
	votes := func(r *modelReplica) bool {
		_, last := r.log.Committed()
		last.raise(own)
		return last == own
	}
	if !m.isQuorum(votes) {
		return
	}
	m.term++
	m.leader = candidate
	candidate.store(candidate.last()+1, modelEntry{m.term, '^'}, false)
	for _, r := range m.replicas {
		r.link = Follower{Term: m.term}
	}
}

func (m *model) replicate(to *modelReplica) {
	index := to.match(m.leader) + 1
	if index > m.leader.last() {
		return
	}
	e := m.leader.entries[index-1]
	to.store(index, e, m.rng.IntN(2) == 0)
	if e.term == m.term && m.isQuorum(func(r *modelReplica) bool { return r.match(m.leader) >= index }) {
		m.commit = max(m.commit, index)
	}
}

func (m *model) stall(r *modelReplica) {
	r.log.NoteStall(r.log.LastCommand())
	r.log.Decode(r.applied, func(index uint64) Keys {
		keys := keysOf(r.entries[index-1].key)
		if m.rng.IntN(4) == 0 {
			m.replicate(r)
		}
		return keys
	})
}

func (m *model) startRead(r *modelReplica) {
	if l := m.leader; l.applied == 0 || l.entries[l.applied-1].term != m.term { // Q2
		return
	}
	read := modelRead{replica: r, floors: map[rune]uint64{}}
	for range 2 {
		key := m.randomKey("abcd")
		for _, other := range m.replicas {
			read.floors[key] = max(read.floors[key], other.version(key))
		}
	}
	done := func(p Proof, _ bool) {
		read.proof = p
		m.proven = append(m.proven, read)
	}
	if r == m.leader {
		done(Proof{Partial: true}, true)
		return
	}
	request := r.link.Ask(Time{}, m.term, true, done)
	r.link.Receive(Message{ID: request.ID, Index: m.commit}, Time{})
}

func (m *model) answer(read modelRead) {
	r := read.replica
	var keys Keys
	for key := range read.floors {
		keys.Cells = append(keys.Cells, uint16(key))
	}
	if read.proof.Partial && !r.log.MayBypass(read.proof, keys, r.applied) {
		return
	}
	if r.applied < read.proof.Index {
		m.bypassed++
	}
	for key, floor := range read.floors {
		if got := r.version(key); got < floor {
			m.t.Fatalf("with %+v and %d applied, %c has version %d, want at least %d", read.proof, r.applied, key, got, floor)
		}
	}
}

func (m *model) step() {
	r := m.replicas[m.rng.IntN(len(m.replicas))]
	switch n := m.rng.IntN(100); {
	case n < 1:
		m.elect(r)
	case n < 7:
		m.leader.store(m.leader.last()+1, modelEntry{m.term, m.randomKey("aaabbbccd*")}, m.rng.IntN(2) == 0)
	case n < 35:
		m.replicate(r)
	case n < 60:
		r.applied = min(r.applied+1, m.commit, r.match(m.leader))
	case n < 70:
		m.stall(r)
	case n < 85:
		m.startRead(r)
	default:
		for _, read := range m.proven {
			m.answer(read)
		}
		m.proven = nil
	}
	for _, result := range r.link.Finish(nil, 0, &r.log, r.applied) {
		result.Done(result.Proof, result.OK)
	}
}

func TestBypassingReadsAreNeverStale(t *testing.T) {
	bypassed := 0
	for seed := range uint64(200) {
		m := model{t: t, rng: rand.New(rand.NewPCG(seed, 0))}
		for range 3 + seed%2*2 {
			m.replicas = append(m.replicas, new(modelReplica))
		}
		m.elect(m.replicas[0])
		for range 1000 {
			m.step()
		}
		bypassed += m.bypassed
	}
	if bypassed < 500 {
		t.Errorf("%d reads have bypassed an entry, want at least 500", bypassed)
	}
}

func TestPartialProofNeedsItsEntriesAndPermitsNoWrite(t *testing.T) {
	l := appendEntries(new(Log), 1, 2, "^ab")
	for _, c := range []struct {
		proof       Proof
		write, want bool
	}{
		{Proof{Index: 3, Term: 2}, false, true},
		{Proof{Index: 4, Term: 2}, false, false},
		{Proof{Index: 3, Term: 3}, false, false},
		{Proof{Index: 3, Term: 2, CoversWrites: true}, true, false},
	} {
		if got := l.MayBypass(c.proof, Keys{Cells: []uint16{'c'}, Write: c.write}, 1); got != c.want {
			t.Errorf("%+v: MayBypass = %t", c, got)
		}
	}
}

func TestPartialProofIsCompletedByApplying(t *testing.T) {
	f, l := Follower{Term: 2}, appendEntries(new(Log), 1, 2, "^a")
	expect := func(situation string, applied uint64, count int, partial bool) []Result {
		t.Helper()
		got := f.Finish(nil, ms, l, applied)
		if len(got) != count || count > 0 && (!got[0].OK || got[0].Proof.Partial != partial) {
			t.Fatalf("%s: results %+v, want %d with Partial = %t", situation, got, count, partial)
		}
		return got
	}
	done := func(Proof, bool) {}
	f.Receive(Message{ID: f.Ask(at(0), 2, true, done).ID, Index: 3}, at(ms))
	l.NoteStall(2)
	expect("without the entry", 1, 0, false)
	appendEntries(l, 3, 2, "b")
	expect("after the stall", 2, 0, false)
	l.NoteStall(3)
	f.Complete(expect("in the next stall", 2, 1, true)[0].Proof, ms, done)
	expect("before the entry is applied", 2, 0, false)
	expect("afterwards", 3, 1, false)
}

func TestDecodingIsBounded(t *testing.T) {
	l, calls := new(Log), 0
	l.Append(Entry{Position: Position{2 * maxDecodedEntries, 1}, IsCommand: true, Undecoded: true}, 0)
	l.Decode(0, func(uint64) Keys {
		calls++
		return keysOf('a')
	})
	if affects := l.Affects(keysOf('b'), maxDecodedEntries-1); calls != maxDecodedEntries || !affects {
		t.Errorf("Affects = %t after %d entries were decoded, want true after %d", affects, calls, maxDecodedEntries)
	}
}
