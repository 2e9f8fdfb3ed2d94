package front

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
)

// SavedUses is a copy of the tables that rank cold keys (ages.go, history.go), in which the resident keys appear as if they had
// just left. A front that adopts it, after a restart or on another replica, evicts keys in about the same order. Integers are
// little-endian:
//
//	clock     4 bytes  the time to which the recency words refer
//	ages      4 bytes for the buckets per part, or 0 without the table; then the buckets of all parts
//	history   likewise
type SavedUses struct {
	ages    ages // its epoch is 0
	history history

	residentEpochs uint16 // the youngest ones, which are left to the resident keys
	part, bucket   int    // where CopyColdUses continues; the parts of the history follow those of the ages
}

// copyStep is the number of buckets that one call of CopyColdUses copies.
const copyStep = 256

// NewSavedUses returns empty tables of up to about maxBytes each, or nil if the front has none. residentShare is the fraction of the
// keys that AddResident will add. It needs the shared lock.
func (f *Front) NewSavedUses(maxBytes int64, residentShare float64) *SavedUses {
	if f.ages.parts == nil && f.history.parts == nil {
		return nil
	}
	s := &SavedUses{residentEpochs: uint16(1 + min(residentShare, 1)*(epochsPerTurnover-1))}
	if f.ages.parts != nil {
		perPart := max(min(f.ages.wantBuckets, int(maxBytes/ageBucketSize))/ageParts, 1)
		s.ages.wantBuckets = ageParts << bits.Len(uint(perPart-1)) // rounded up to a power of two
	}
	if f.history.parts != nil {
		s.history.wantBuckets = max(min(f.history.wantBuckets, int(maxBytes/historyBucketSize/historyParts)), 1)
	}
	return s
}

// Allocate creates the tables. It must precede the other methods, and needs no lock.
func (s *SavedUses) Allocate() {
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
		buckets = s.copyAges(&f.ages)
	case part >= 0 && s.history.parts != nil && f.history.parts != nil:
		buckets = s.copyHistory(f.history.parts[part], s.history.parts[part], rank)
	}
	if s.bucket += copyStep; s.bucket >= buckets {
		s.part, s.bucket = s.part+1, 0
	}
	return s.part < ageParts+historyParts
}

// copyAges copies a step of the current part, and returns the number of its buckets.
func (s *SavedUses) copyAges(a *ages) (buckets int) {
	from, to := a.parts[s.part], s.ages.parts[s.part]
	for i := s.bucket; i < min(s.bucket+copyStep, len(from)); i++ {
		for _, cell := range &from[i] {
			age := a.ageOf(cell) + s.residentEpochs
			if cell == 0 || age >= maxAge {
				continue
			}
			for j := i & (len(to) - 1); j < len(to); j += len(from) { // as in resize
				s.ages.put(&to[j], cell&^epochMask|-age&epochMask)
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

// AddResident adds a resident key with its recency word. moreRecent is the fraction of the resident keys that were used later. It
// must follow CopyColdUses, and needs no lock.
func (s *SavedUses) AddResident(l *Loc, use uint32, moreRecent float64, rank func(use uint32) uint32) {
	if s.ages.parts != nil {
		part, bucket, tag := ageKey(l)
		age, buckets := min(uint16(moreRecent*float64(s.residentEpochs)), s.residentEpochs-1), s.ages.parts[part]
		s.ages.put(&buckets[bucket&(len(buckets)-1)], tag<<epochBits|-age&epochMask)
	}
	s.history.add(l, use, rank)
}

// Append appends the encoded tables to b. No recency word may be later than now.
func (s *SavedUses) Append(b []byte, now uint32) []byte {
	le := binary.LittleEndian
	b = slices.Grow(b, int(s.ages.bytes+s.history.bytes)+64)
	b = le.AppendUint32(le.AppendUint32(b, now), uint32(s.ages.wantBuckets/ageParts))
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
	const headerBytes = 3 * 4
	le := binary.LittleEndian
	if len(b) < headerBytes {
		return nil, errSavedUses
	}
	ageBuckets := int64(le.Uint32(b[4:]))
	ageBytes := ageBuckets * ageParts * ageBucketSize
	if ageBuckets&(ageBuckets-1) != 0 || ageBytes > int64(len(b)-headerBytes) {
		return nil, errSavedUses
	}
	ageCells, historyCells := b[8:8+ageBytes], b[headerBytes+ageBytes:]
	historyBuckets := int64(le.Uint32(b[8+ageBytes:]))
	if historyBuckets*historyParts*historyBucketSize != int64(len(historyCells)) {
		return nil, errSavedUses
	}
	s, shift := new(SavedUses), (now-le.Uint32(b))<<secondsShift
	s.ages.wantBuckets, s.history.wantBuckets = int(ageBuckets*ageParts), int(historyBuckets)
	s.Allocate()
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

// AdoptUses replaces those of the front's tables that are on, and that s has. They adapt to their sizes gradually. It needs the
// exclusive lock.
func (f *Front) AdoptUses(s *SavedUses) {
	if a := &f.ages; a.parts != nil && s.ages.parts != nil {
		*a = ages{parts: s.ages.parts, bytes: s.ages.bytes, wantBuckets: a.wantBuckets, epochLength: a.epochLength}
		for i := range a.lastUses {
			a.lastUses[i] = f.coldUses.now.Load()
		}
	}
	if h := &f.history; h.parts != nil && s.history.parts != nil {
		h.parts, h.bytes = s.history.parts, s.history.bytes
	}
}
