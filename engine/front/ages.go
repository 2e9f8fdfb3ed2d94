package front

// ages remembers when cold keys were last used, so that LRU eviction can rank them among the resident ones. A key takes one cell
// of two bytes: a tag of 10 bits, and the label of a time (ages_periods.go). A full bucket forgets its oldest key, and an unknown
// key counts as older than all known ones, so a table that is too small still protects the most recently used keys. One lookup
// in 128 returns the age of another key.
//
// The table is split into parts. Additions drive a sweep through them, which merges labels and resizes one part at a time, so
// the pause is short. A part's size is a power of two, so that the bucket of a key can be derived after a resize although its
// hash is not stored.
type ages struct {
	parts       [][]ageBucket // nil while the table is off
	wantBuckets int           // for all parts together
	bytes       int64
	periods     periods
	since       uint32 // the table may lack the uses until this time

	sweepLength int64         // additions per sweep
	added       int64         // during this sweep
	sweptPart   int           // the parts below it have been swept
	sweptCells  [labels]int64 // by label
}

// ageBucket has cells of a tag above a label. A free cell is 0.
type ageBucket [8]uint16

const (
	ageParts      = 256
	ageBucketSize = 16

	// sweepsPerTurnover is the number of sweeps during which as many keys are added as are stored. Each can free one label.
	sweepsPerTurnover = 24
	minSweepLength    = 128

	// AgeBytesPerKey is the size of a table of ages in which few buckets overflow, per key.
	AgeBytesPerKey = 4
)

// SetAgesSize sets the memory for the ages of cold keys in bytes, given the number of stored keys. The table adapts
// gradually. A size of 0 frees it at once.
func (f *Front) SetAgesSize(bytes, keys int64) {
	a := &f.ages
	if bytes <= 0 {
		*a = ages{}
		return
	}
	if a.parts == nil {
		a.parts = make([][]ageBucket, ageParts)
		a.since = f.coldUses.now.Load()
	}
	a.wantBuckets = int(max(bytes/ageBucketSize, ageParts))
	a.sweepLength = max(keys/sweepsPerTurnover, minSweepLength)
}

// AgesBytes returns the memory that the table of ages uses, on the Go heap.
func (f *Front) AgesBytes() int64 { return f.ages.bytes }

// ColdUseTime returns the approximate time of the last use of the cold key at l, if that is known. It needs the shared lock.
func (f *Front) ColdUseTime(l *Loc) (seconds uint32, ok bool) { return f.ages.get(l) }

func (a *ages) get(l *Loc) (seconds uint32, ok bool) {
	if a.parts == nil || l.Space.nodes {
		return 0, false
	}
	part, bucket, tag := ageKey(l)
	if buckets := a.parts[part]; buckets != nil {
		for _, cell := range &buckets[bucket&(len(buckets)-1)] {
			if cell>>labelBits == tag {
				return a.timeOf(cell), true
			}
		}
	}
	return 0, false
}

// TouchCold records that the cold key at l has the recency word use. rank is as for eviction; if it is nil, the history is not
// updated. It needs the exclusive lock.
func (f *Front) TouchCold(l *Loc, use uint32, rank func(use uint32) uint32) {
	f.noteColdUse(l, use)
	if rank != nil {
		f.history.add(l, use, rank)
	}
}

func ageKey(l *Loc) (part, bucket int, tag uint16) {
	hash := (l.Hash ^ uint64(l.Space.Number)<<keyHashBits) * 0x9e3779b97f4a7c15
	return int(hash >> 56), int(hash >> 16 & (1<<30 - 1)), max(uint16(hash>>46)&(1<<(16-labelBits)-1), 1)
}

func (a *ages) timeOf(cell uint16) uint32 { return a.periods.time[cell&labelMask] }

// lastUse returns an upper bound for the last use of the cold key at l. A key without a cell has never had one, or is at least as
// old as all keys of its full bucket.
func (a *ages) lastUse(l *Loc) uint32 {
	part, bucket, tag := ageKey(l)
	buckets := a.parts[part]
	if buckets == nil {
		return a.since
	}
	b := &buckets[bucket&(len(buckets)-1)]
	cell := b[a.placeIn(b, tag)]
	if cell == 0 {
		return a.since
	}
	return max(a.since, a.periods.latestUpTo(cell&labelMask))
}

// add records the last use of the key at l.
func (a *ages) add(l *Loc, at, now uint32) {
	if a.parts == nil {
		return
	}
	part, bucket, tag := ageKey(l)
	if a.parts[part] == nil {
		a.resize(part)
	}
	buckets := a.parts[part]
	a.put(&buckets[bucket&(len(buckets)-1)], tag<<labelBits|a.periods.labelFor(at, now))
	a.added++
	due := min(a.added*ageParts/a.sweepLength, int64(a.sweptPart+ageParts/minSweepLength), ageParts)
	for ; int64(a.sweptPart) < due; a.sweptPart++ {
		a.sweep(a.sweptPart)
	}
	if a.sweptPart == ageParts {
		a.periods.endMerge()
		a.periods.beginMerge(&a.sweptCells, now)
		a.added, a.sweptPart, a.sweptCells = 0, 0, [labels]int64{}
	}
}

// placeIn returns the index of the cell with the tag, or else of a free one, or else of the oldest one.
func (a *ages) placeIn(b *ageBucket, tag uint16) (index int) {
	for i, cell := range b { // the free cells are the last
		if cell == 0 || cell>>labelBits == tag {
			return i
		}
		if a.timeOf(cell) < a.timeOf(b[index]) {
			index = i
		}
	}
	return index
}

// put stores a cell in a bucket. Of two cells that compete for one place, the younger one stays.
func (a *ages) put(b *ageBucket, cell uint16) {
	other := &b[a.placeIn(b, cell>>labelBits)]
	if *other == 0 || a.timeOf(*other) <= a.timeOf(cell) {
		*other = cell
	}
}

// sweep changes the merged label in a part, counts the cells, and adapts the size of the part.
func (a *ages) sweep(part int) {
	buckets, p := a.parts[part], &a.periods
	for i := range buckets {
		for j, cell := range &buckets[i] {
			if cell == 0 {
				break
			}
			if p.merging && cell&labelMask == p.from {
				cell = cell&^labelMask | p.into
				buckets[i][j] = cell
			}
			a.sweptCells[cell&labelMask]++
		}
	}
	if buckets != nil {
		a.resize(part)
	}
}

// partSize returns the number of buckets that a part should have. Parts of two sizes are mixed, so that the total is
// close to wantBuckets.
func (a *ages) partSize(part int) int {
	size := 1
	for 2*size*ageParts <= a.wantBuckets {
		size *= 2
	}
	if part < (a.wantBuckets-size*ageParts)/size {
		return 2 * size
	}
	return size
}

// resize gives a part its wanted size. When a part grows, each bucket is copied to all of its successors, where the
// surplus cells age and are replaced.
func (a *ages) resize(part int) {
	old, size := a.parts[part], a.partSize(part)
	if size == len(old) {
		return
	}
	buckets := make([]ageBucket, size)
	if size > len(old) {
		for i := 0; i < size && len(old) > 0; i += len(old) {
			copy(buckets[i:], old)
		}
	} else {
		for i := range old {
			for _, cell := range &old[i] {
				if cell != 0 {
					a.put(&buckets[i&(size-1)], cell)
				}
			}
		}
	}
	a.parts[part] = buckets
	a.bytes += int64(size-len(old)) * ageBucketSize
}
