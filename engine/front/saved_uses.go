package front

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
)

// SavedUses is a copy of the tables that rank cold keys (ages.go, history.go), in which the resident keys appear as if they had
// just left. A front that adopts it, after a restart or on another replica, evicts keys in about the same order. Integers are
// little-endian:
//
//	clock     4 bytes  the time to which the recency words and the labels refer
//	labels    4 bytes for each of the 64 labels: its time plus one, or 0 if it is free
//	ages      4 bytes for the buckets per part, or 0 without the table; then the buckets of all parts
//	history   likewise
type SavedUses struct {
	ages    ages
	history history

	part, bucket int // where CopyColdUses continues; the parts of the history follow those of the ages
}

// savedHeaderBytes is the size of the clock and the labels.
const savedHeaderBytes = 4 + 4*labels

// copyStep is the number of buckets that one call of CopyColdUses copies.
const copyStep = 256

// NewSavedUses returns empty tables of about the given sizes in bytes. A size of 0 omits the table.
func NewSavedUses(agesBytes, historyBytes int64) *SavedUses {
	s := new(SavedUses)
	if agesBytes > 0 {
		perPart := max(agesBytes/ageBucketSize/ageParts, 1)
		s.ages.wantBuckets = ageParts << bits.Len(uint(perPart-1)) // rounded up to a power of two
	}
	if historyBytes > 0 {
		s.history.wantBuckets = int(min(max(historyBytes/historyBucketSize/historyParts, 1), maxPartBuckets))
	}
	s.allocate()
	return s
}

func (s *SavedUses) allocate() {
	if n := s.ages.wantBuckets / ageParts; n > 0 {
		s.ages.parts, s.ages.bytes = makeParts[ageBucket](ageParts, n), int64(n)*ageParts*ageBucketSize
	}
	if n := s.history.wantBuckets; n > 0 {
		s.history.parts, s.history.bytes = makeParts[historyBucket](historyParts, n), int64(n)*historyParts*historyBucketSize
	}
}

func makeParts[B any](parts, buckets int) [][]B {
	list := make([][]B, parts)
	for i := range list {
		list[i] = make([]B, buckets)
	}
	return list
}

// CopyColdUses copies the next buckets of the front's tables to s, and reports whether more remain. rank is as for eviction. It needs
// the shared lock.
func (f *Front) CopyColdUses(s *SavedUses, rank func(use uint32) uint32) (more bool) {
	var buckets int
	switch part := s.part - ageParts; {
	case part < 0 && s.ages.parts != nil && f.ages.parts != nil:
		buckets = s.copyAges(&f.ages, f.coldUses.now.Load())
	case part >= 0 && s.history.parts != nil && f.history.parts != nil:
		buckets = s.copyHistory(f.history.parts[part], s.history.parts[part], rank)
	}
	if s.bucket += copyStep; s.bucket >= buckets {
		s.part, s.bucket = s.part+1, 0
	}
	return s.part < ageParts+historyParts
}

// copyAges copies a step of the current part, and returns the number of its buckets.
func (s *SavedUses) copyAges(a *ages, now uint32) (buckets int) {
	from, to := a.parts[s.part], s.ages.parts[s.part]
	for i := s.bucket; i < min(s.bucket+copyStep, len(from)); i++ {
		for _, cell := range &from[i] {
			if cell == 0 {
				break
			}
			cell = cell&^labelMask | s.ages.periods.labelFor(a.timeOf(cell), now)
			for j := i & (len(to) - 1); j < len(to); j += len(from) { // as in resize
				s.ages.put(&to[j], cell)
			}
		}
	}
	return len(from)
}

// copyHistory is copyAges for a part of the history.
func (s *SavedUses) copyHistory(from, to []historyBucket, rank func(use uint32) uint32) (buckets int) {
	for i := s.bucket; i < min(s.bucket+copyStep, len(from)); i++ {
		for _, cell := range from[i] {
			if cell.tag != 0 {
				bucketOf(to, cell.tag).put(cell.tag, cell.use, rank)
			}
		}
	}
	return len(from)
}

// AddResident adds a resident key with its recency word, which is not later than now. It must follow CopyColdUses, so that the keys
// that are evicted first get the most labels. It needs no lock.
func (s *SavedUses) AddResident(l *Loc, use, now uint32, rank func(use uint32) uint32) {
	if s.ages.parts != nil {
		part, bucket, tag := ageKey(l)
		buckets := s.ages.parts[part]
		s.ages.put(&buckets[bucket&(len(buckets)-1)], tag<<labelBits|s.ages.periods.labelFor(UseTime(use, now), now))
	}
	s.history.add(l, use, rank)
}

// Append appends the encoded tables to b. No recency word may be later than now.
func (s *SavedUses) Append(b []byte, now uint32) []byte {
	le := binary.LittleEndian
	b = le.AppendUint32(slices.Grow(b, int(s.ages.bytes+s.history.bytes)+2*savedHeaderBytes), now)
	for l, at := range &s.ages.periods.time {
		b = le.AppendUint32(b, (at+1)*uint32(s.ages.periods.taken>>l&1))
	}
	b = le.AppendUint32(b, uint32(s.ages.wantBuckets/ageParts))
	for _, part := range s.ages.parts {
		for i := range part {
			for _, cell := range &part[i] {
				b = le.AppendUint16(b, cell)
			}
		}
	}
	b = le.AppendUint32(b, uint32(s.history.wantBuckets))
	for _, part := range s.history.parts {
		for i := range part {
			for _, cell := range part[i] {
				b = le.AppendUint32(le.AppendUint32(b, cell.tag), cell.use)
			}
		}
	}
	return b
}

var errSavedUses = errors.New("the saved ages of keys are malformed")

// ParseSavedUses decodes a result of Append. It makes the recency words refer to now, so no key ages while its node is down.
func ParseSavedUses(b []byte, now uint32) (*SavedUses, error) {
	const lengthsBytes = 2 * 4
	le := binary.LittleEndian
	if len(b) < savedHeaderBytes+lengthsBytes {
		return nil, errSavedUses
	}
	savedAt, times, b := le.Uint32(b), b[4:savedHeaderBytes], b[savedHeaderBytes:]
	ageBuckets := int64(le.Uint32(b))
	ageBytes := ageBuckets * ageParts * ageBucketSize
	if ageBuckets&(ageBuckets-1) != 0 || ageBytes > int64(len(b)-lengthsBytes) {
		return nil, errSavedUses
	}
	ageCells, historyCells := b[4:4+ageBytes], b[lengthsBytes+ageBytes:]
	historyBuckets := int64(le.Uint32(b[4+ageBytes:]))
	if historyBuckets*historyParts*historyBucketSize != int64(len(historyCells)) {
		return nil, errSavedUses
	}
	s, shift := new(SavedUses), (now-savedAt)<<secondsShift
	s.ages.periods = parsePeriods(times, savedAt, now)
	s.ages.wantBuckets, s.history.wantBuckets = int(ageBuckets*ageParts), int(historyBuckets)
	s.allocate()
	for _, part := range s.ages.parts {
		for i := range part {
			for j := range part[i] {
				part[i][j], ageCells = le.Uint16(ageCells), ageCells[2:]
			}
		}
	}
	for _, part := range s.history.parts {
		for i := range part {
			for j := range part[i] {
				part[i][j].tag, part[i][j].use = le.Uint32(historyCells), le.Uint32(historyCells[4:])+shift
				historyCells = historyCells[8:]
			}
		}
	}
	return s, nil
}

// parsePeriods decodes the labels that were saved at savedAt.
func parsePeriods(b []byte, savedAt, now uint32) (p periods) {
	for l := range label(labels) {
		if at := binary.LittleEndian.Uint32(b[4*l:]); at > 0 {
			p.time[l] = now - min(distance(savedAt, at-1), now)
			p.inUse, p.taken = append(p.inUse, l), p.taken|1<<l
		}
	}
	slices.SortFunc(p.inUse, func(a, b label) int { return cmp.Compare(p.time[a], p.time[b]) })
	return p
}

// UseOf returns the recency word of the key at l, if s has it.
func (s *SavedUses) UseOf(l *Loc) (use uint32, ok bool) {
	if use, ok = s.history.get(l); ok {
		return use, true
	}
	at, ok := s.ages.get(l)
	return FreshUse(at), ok
}

// AdoptUses replaces those of the front's tables that are on, and that s has. They adapt to their sizes gradually. It needs the
// exclusive lock.
func (f *Front) AdoptUses(s *SavedUses) {
	if a := &f.ages; a.parts != nil && s.ages.parts != nil {
		s.ages.wantBuckets, s.ages.sweepLength, s.ages.since = a.wantBuckets, a.sweepLength, f.coldUses.now.Load()
		*a = s.ages
	}
	if h := &f.history; h.parts != nil && s.history.parts != nil {
		h.parts, h.bytes = s.history.parts, s.history.bytes
	}
}
