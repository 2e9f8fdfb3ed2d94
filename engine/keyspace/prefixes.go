package keyspace

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// MeasurePrefixes reads only the heads of records, loads no key, and counts as no use. A large database is sampled in two parts:
//
//   - Ordinary keys, in runs from random positions. Keys are ordered by hash, so a run is a fair sample, and costs about one read.
//   - Large collections and strings, which those runs would miss. Their nodes are counted by slot, so slots are drawn by that number.
//
// If the size of the database is known, the error of the total is then divided among the prefixes, in proportion to their variances. So
// rare heavy values, of which a sample has only a few, get what the other keys leave.

// PrefixQuery specifies how keys are grouped and sampled.
type PrefixQuery struct {
	Separator string
	Depth     int // the number of separators in a prefix
	Samples   int // 0 for as many as a small part of the data yields
}

// PrefixUsage describes the keys with one prefix.
type PrefixUsage struct {
	Prefix           string // ends with the separator; empty for the keys that have none
	Keys, WithoutTTL float64
	Bytes            float64 // as in DatabaseSize
}

// Prefixes describes the keys of a database.
type Prefixes struct {
	List         []PrefixUsage // the largest first
	Unattributed float64       // bytes of the keys that a sample has missed, and of the prefixes beyond MaxPrefixes
	Estimated    bool
}

const (
	// MaxPrefixes limits Prefixes.List.
	MaxPrefixes = 1000
	// MaxPrefixSamples limits PrefixQuery.Samples.
	MaxPrefixSamples = 1_000_000
	maxPrefixLength  = 200

	// By default, a sample has between these numbers of keys, and costs about a prefixReadDivisor-th of the size of the database.
	minPrefixSamples     = 4096
	defaultPrefixSamples = 100_000
	prefixReadDivisor    = 110
	// Such a sample has one more key per run for each bytesPerRunKey of the database, up to handStep. Longer runs cost less per key,
	// but hash tags make the keys of a run alike.
	bytesPerRunKey = 2 << 20
	// runOverhead is about the size of the blocks at the ends of a run, in all levels of the store.
	runOverhead = 16 << 10

	// nodeSlots is the number of slots that are drawn if nodes take all of the space.
	nodeSlots = 256
	// maxSlotKeys limits the search of such a slot, unless all slots are about as large.
	maxSlotKeys = 4096
	// maxDeviations limits the error of the total that is divided, in standard deviations. The sample has missed the rest.
	maxDeviations = 4
)

// prefixOf returns a name up to and including its Depth-th separator, or its last one if it has fewer.
func (q *PrefixQuery) prefixOf(name []byte) []byte {
	name = name[:min(len(name), maxPrefixLength)]
	end := 0
	for range q.Depth {
		i := bytes.Index(name[end:], []byte(q.Separator))
		if i < 0 {
			break
		}
		end += i + len(q.Separator)
	}
	return name[:end]
}

// Add adds the keys of another shard.
func (p *Prefixes) Add(other Prefixes) {
	list := slices.Concat(p.List, other.List)
	slices.SortFunc(list, func(a, b PrefixUsage) int { return cmp.Compare(a.Prefix, b.Prefix) })
	p.List = list[:0]
	for _, u := range list {
		if last := len(p.List) - 1; last >= 0 && p.List[last].Prefix == u.Prefix {
			sum := &p.List[last]
			sum.Keys, sum.WithoutTTL, sum.Bytes = sum.Keys+u.Keys, sum.WithoutTTL+u.WithoutTTL, sum.Bytes+u.Bytes
		} else {
			p.List = append(p.List, u)
		}
	}
	slices.SortStableFunc(p.List, func(a, b PrefixUsage) int { return cmp.Compare(b.Bytes, a.Bytes) })
	p.Unattributed, p.Estimated = p.Unattributed+other.Unattributed, p.Estimated || other.Estimated
	if len(p.List) > MaxPrefixes {
		for _, u := range p.List[MaxPrefixes:] {
			p.Unattributed += u.Bytes
		}
		p.List = p.List[:MaxPrefixes]
	}
}

// prefixSurvey is one call of MeasurePrefixes.
type prefixSurvey struct {
	PrefixQuery
	ks     *Keyspace
	db     int
	space  *front.Space
	slots  *SlotTable
	random func() uint64
	reader runReader

	byPrefix map[string]*prefixSums
}

// prefixSums is the estimate for one prefix.
type prefixSums struct {
	PrefixUsage
	certain    float64 // the bytes of the keys that were seen
	variance   float64 // of Bytes
	covariance float64 // of Bytes and Keys
}

// maxSurveyedPrefixes limits prefixSurvey.byPrefix. The keys of further prefixes are too few to be among the largest.
const maxSurveyedPrefixes = 16 * MaxPrefixes

// MeasurePrefixes returns the sizes of a database's keys by prefix. It must be called without the lock, and calls pace every few
// dozen microseconds.
func (ks *Keyspace) MeasurePrefixes(db int, q PrefixQuery, random func() uint64, pace func()) (p Prefixes, err error) {
	ks.applyWholeBacklog()
	s := prefixSurvey{PrefixQuery: q, ks: ks, db: db, random: random, byPrefix: map[string]*prefixSums{}}
	s.reader.pace = pace
	ks.mu.RLock()
	s.space, s.slots = ks.mu.dbs[db], ks.SlotsOf(db)
	size := ks.databaseSizeLocked(db)
	total, accuracy := s.space.Size()
	ks.mu.RUnlock()

	keys := float64(size.Keys) * size.Owned
	p.Estimated = keys > float64(cmp.Or(q.Samples, minPrefixSamples))
	if p.Estimated {
		p.Unattributed, err = s.sample(keys, float64(total), accuracy == front.Counted && !size.Migrating)
	} else {
		_, err = s.scan(0, front.Slots, math.MaxInt, func(r *storedRecord) { s.count(r, 1, 0) })
	}
	var found Prefixes
	for prefix, u := range s.byPrefix {
		if prefix == otherPrefixes {
			found.Unattributed = u.Bytes
		} else {
			found.List = append(found.List, u.PrefixUsage)
		}
	}
	p.Add(found)
	return p, err
}

// otherPrefixes is the entry of prefixSurvey.byPrefix for the keys beyond its limit. It is too long for a prefix.
var otherPrefixes = string(make([]byte, maxPrefixLength+1))

// count adds a key that stands for weight keys. variance is that of the weight.
func (s *prefixSurvey) count(r *storedRecord, weight, variance float64) {
	name := s.prefixOf(r.key)
	u := s.byPrefix[string(name)]
	if u == nil {
		prefix := otherPrefixes
		if len(s.byPrefix) < maxSurveyedPrefixes || r.isLarge && len(s.byPrefix) < 2*maxSurveyedPrefixes {
			prefix = string(name)
		}
		u = cmp.Or(s.byPrefix[prefix], &prefixSums{Prefix: prefix})
		s.byPrefix[prefix] = u
	}
	size := float64(r.bytes - r.padding)
	u.Keys, u.Bytes, u.certain = u.Keys+weight, u.Bytes+float64(weight*size), u.certain+size
	u.variance, u.covariance = u.variance+float64(variance*size*size), u.covariance+float64(variance*size)
	if r.expire == 0 {
		u.WithoutTTL += weight
	}
}

// sample estimates the prefixes of a database with the given keys and size, and returns the bytes that they leave of an exact size.
func (s *prefixSurvey) sample(keys, total float64, isExact bool) (unattributed float64, err error) {
	if err = s.sampleRuns(keys, total); err == nil {
		err = s.sampleLargeKeys(keys, total)
	}
	if err != nil || !isExact {
		return 0, err
	}
	left, variance := total, 0.0
	for _, u := range s.byPrefix {
		left, variance = left-u.Bytes, variance+u.variance
	}
	divided := left
	if limit := maxDeviations * math.Sqrt(variance); math.Abs(left) > limit {
		divided = min(left, 0)
	}
	for _, u := range s.byPrefix {
		if u.variance > 0 {
			change := max(divided*u.variance/variance, u.certain-u.Bytes)
			scale := max(1+change*u.covariance/u.variance/u.Keys, 1/u.Keys)
			u.Bytes, u.Keys, u.WithoutTTL = u.Bytes+change, scale*u.Keys, scale*u.WithoutTTL
		}
	}
	return left - divided, nil
}

// sampleRuns estimates the ordinary keys.
func (s *prefixSurvey) sampleRuns(keys, total float64) error {
	const goldenRatio = 0x9e3779b97f4a7c15 // spreads any number of runs evenly
	maxSamples, sampled, cost := cmp.Or(s.Samples, defaultPrefixSamples), 0, 0
	length := coldRunLength
	if s.Samples == 0 {
		length = min(max(int(total/bytesPerRunKey), length), handStep)
	}
	for run, at := 0, s.random(); run*length < maxSamples; run, at = run+1, at+goldenRatio {
		if s.Samples == 0 && sampled >= minPrefixSamples && float64(cost) >= total/prefixReadDivisor {
			break
		}
		list, _, err := s.read(s.positionAt(float64(at)/(1<<64)), length)
		if err != nil {
			return err
		}
		sampled, cost = sampled+len(list), cost+runOverhead+len(s.reader.buffer)
		for i := range list {
			if !list[i].isLarge {
				s.count(&list[i], 1, 1)
			}
		}
	}
	weight := keys / float64(max(sampled, 1))
	for _, u := range s.byPrefix {
		u.Keys, u.WithoutTTL, u.Bytes, u.certain = weight*u.Keys, weight*u.WithoutTTL, weight*u.Bytes, min(weight, 1)*u.certain
		u.variance, u.covariance = weight*weight*u.variance, weight*weight*u.covariance
	}
	return nil
}

// positionAt returns a position before which about the given fraction of the visible keys lies.
func (s *prefixSurvey) positionAt(fraction float64) store.Position {
	s.ks.mu.RLock()
	defer s.ks.mu.RUnlock()
	at := store.Position{Namespace: s.space.Number}
	if s.space.Dead() {
		return at
	}
	if keys := s.space.LenOf(s.slots.visible); keys > 0 {
		var index int64
		at.Slot, index = s.space.SlotAtOf(min(int64(fraction*float64(keys)), keys-1), s.slots.visible)
		at.Hash = uint64(index) * (1 << cursorHashBits / uint64(s.space.SlotLen(at.Slot)))
	}
	return at
}

// sampleLargeKeys estimates the keys that have nodes.
func (s *prefixSurvey) sampleLargeKeys(keys, total float64) error {
	nodes, sum := s.nodesBySlot()
	if sum == 0 {
		return nil
	}
	step := sum / max(nodeSlots*min(sum*nodeWeight/max(total, 1), 1), 1) // between the draws, in nodes
	maxKeys := max(maxSlotKeys, 2*int(keys/front.Slots))
	next := step * float64(s.random()) / (1 << 64)
	for slot, n := range nodes {
		if next -= n; next >= 0 {
			continue
		}
		next = step + math.Mod(next, step)
		var found []storedRecord
		var foundBytes float64
		share, err := s.scan(uint16(slot), uint16(slot+1), maxKeys, func(r *storedRecord) {
			if r.isLarge {
				found = append(found, storedRecord{key: bytes.Clone(s.prefixOf(r.key)), expire: r.expire, bytes: r.bytes - r.padding, isLarge: true})
				foundBytes += float64(r.bytes)
			}
		})
		if err != nil {
			return err
		}
		inSlot := min(1/share, max(n*nodeWeight/foundBytes, 1)) // the keys that were found may have all of its nodes
		weight := float64(max(step/n, 1) * inSlot)
		for i := range found {
			s.count(&found[i], weight, weight*(weight-1))
		}
	}
	return nil
}

// nodesBySlot returns the number of nodes that belong to the keys of each visible slot, and their sum.
func (s *prefixSurvey) nodesBySlot() (nodes []float64, sum float64) {
	s.ks.mu.RLock()
	defer s.ks.mu.RUnlock()
	if s.space.Dead() {
		return nil, 0
	}
	nodes = make([]float64, front.Slots)
	for k, p := range s.ks.mu.placements {
		if k.space == s.space.Number {
			nodes[Slot([]byte(k.key))] += float64(p.nodes.SlotLen(p.slot))
		}
	}
	for slot := range uint16(front.Slots) {
		if s.slots.visible(slot) {
			nodes[slot] += float64(s.space.Nodes.SlotLen(slot))
			sum += nodes[slot]
		}
	}
	return nodes, sum
}

// scan visits the keys of the slots from first to before end, but stops after about maxKeys. It returns the share of the last slot
// that it has covered.
func (s *prefixSurvey) scan(first, end uint16, maxKeys int, visit func(*storedRecord)) (share float64, err error) {
	for at, seen := (store.Position{Namespace: s.space.Number, Slot: first}), 0; at.Slot < end; {
		if seen >= maxKeys {
			return float64(at.Hash+1) / (1 << cursorHashBits), nil
		}
		var list []storedRecord
		if list, at, err = s.read(at, min(coldRunLength+seen, handStep)); err != nil {
			return 0, err
		}
		list = slices.DeleteFunc(list, func(r storedRecord) bool { return r.position.Slot >= end })
		s.ks.addNodeBytes(list)
		for i := range list {
			visit(&list[i])
		}
		seen += len(list)
	}
	return 1, nil
}

// read returns the visible keys among the next n records, and the position after those.
func (s *prefixSurvey) read(from store.Position, n int) (list []storedRecord, next store.Position, err error) {
	ks := s.ks
	if _, err = s.reader.read(ks, from, n+1); err != nil {
		return nil, next, err
	}
	list, next = s.reader.addUnsaved(ks, s.db, from, n+1), store.Position{Slot: front.Slots}
	if len(list) > n {
		list, next = list[:n], list[n].position
	}
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	if ks.mu.dbs[s.db] != s.space { // it has been flushed or swapped
		return nil, store.Position{Slot: front.Slots}, nil
	}
	live := list[:0]
	for _, r := range list {
		if _, exists := ks.refreshRecordLocked(s.db, &r); exists && s.slots.visible(r.position.Slot) {
			live = append(live, r)
		}
	}
	return live, next, nil
}
