package front

// ages remembers in which order keys have left the front, so that LRU eviction from the disk can rank cold keys. A key
// takes one cell of two bytes: a tag of 10 bits, and the epoch in which the key left. A new epoch begins whenever a
// fixed share of the stored keys has left. A full bucket forgets its oldest key, and an unknown key counts as older
// than all known ones, so a table that is too small still protects the most recently used keys. One lookup in 128
// returns the age of another key.
//
// The table is split into parts that are resized one at a time, which keeps the pause short. A part's size is a power
// of two, so that the bucket of a key can be derived after a resize although its hash is not stored.
type ages struct {
	parts       [][]ageBucket // nil while the table is off
	wantBuckets int           // for all parts together
	epochLength int64         // keys per epoch
	bytes       int64

	epoch     uint16
	inEpoch   int64 // keys that have left in this epoch
	sweptPart int   // parts below it have been swept in this epoch

	// lastUses has, for each epoch, the latest use of any key that has left until its end, in seconds.
	lastUses [epochMask + 1]uint32
}

// ageBucket has cells of a tag above an epoch. A free cell is 0.
type ageBucket [8]uint16

const (
	ageParts      = 256
	ageBucketSize = 16
	epochBits     = 6
	epochMask     = 1<<epochBits - 1

	// epochsPerTurnover is the number of epochs in which as many keys leave the front as are stored.
	epochsPerTurnover = 24
	// maxAge is the age at which a cell is freed. That happens well before its epoch could be taken for a new one.
	maxAge = epochMask - 3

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
		for i := range a.lastUses {
			a.lastUses[i] = f.coldUses.now.Load()
		}
	}
	a.wantBuckets = int(max(bytes/ageBucketSize, ageParts))
	a.epochLength = max(keys/epochsPerTurnover, ageParts)
}

// AgesBytes returns the memory that the table of ages uses, on the Go heap.
func (f *Front) AgesBytes() int64 { return f.ages.bytes }

// ColdAge returns how long ago the key at l has left the front, in epochs, if that is known. It needs the shared lock.
func (f *Front) ColdAge(l *Loc) (age uint32, ok bool) {
	a := &f.ages
	if a.parts == nil || l.Space.nodes {
		return 0, false
	}
	part, bucket, tag := ageKey(l)
	if buckets := a.parts[part]; buckets != nil {
		for _, cell := range &buckets[bucket&(len(buckets)-1)] {
			if cell>>epochBits == tag {
				return uint32(a.ageOf(cell)), true
			}
		}
	}
	return 0, false
}

// SetColdAge gives the key at l an age that ColdAge has returned in another front. Unlike a key that leaves, it does not advance
// the epoch. It needs the exclusive lock.
func (f *Front) SetColdAge(l *Loc, age uint32) {
	a := &f.ages
	if a.parts == nil || l.Space.nodes || age >= maxAge {
		return
	}
	part, bucket, tag := ageKey(l)
	a.resize(part)
	buckets := a.parts[part]
	a.put(&buckets[bucket&(len(buckets)-1)], tag<<epochBits|(a.epoch-uint16(age))&epochMask)
}

// TouchCold records an access of the cold key at l, as if it had just left the front with the recency word use. rank is as
// for eviction. It needs the exclusive lock.
func (f *Front) TouchCold(l *Loc, use uint32, rank func(use uint32) uint32) {
	f.noteColdUse(l, use)
	if age, ok := f.ColdAge(l); !ok || age > 0 { // repeated accesses must not shorten the epoch
		f.ages.add(l)
	}
	f.history.add(l, use, rank)
}

func ageKey(l *Loc) (part, bucket int, tag uint16) {
	hash := (l.Hash ^ uint64(l.Space.Number)<<keyHashBits) * 0x9e3779b97f4a7c15
	return int(hash >> 56), int(hash >> 16 & (1<<30 - 1)), max(uint16(hash>>46)&(1<<(16-epochBits)-1), 1)
}

func (a *ages) ageOf(cell uint16) uint16 { return (a.epoch - cell) & epochMask }

// noteUse records the last use of a key that leaves in this epoch.
func (a *ages) noteUse(at uint32) { a.lastUses[a.epoch] = max(a.lastUses[a.epoch], at) }

// lastUse returns an upper bound for the last use of the cold key at l. A key without a cell has been swept, or is at least as
// old as all keys of its full bucket.
func (a *ages) lastUse(l *Loc) uint32 {
	part, bucket, tag := ageKey(l)
	var cells ageBucket
	if buckets := a.parts[part]; buckets != nil {
		cells = buckets[bucket&(len(buckets)-1)]
	}
	var oldest uint16
	for _, cell := range cells {
		switch {
		case cell == 0:
			oldest = maxAge
		case cell>>epochBits == tag:
			return a.lastUses[cell&epochMask]
		default:
			oldest = max(oldest, a.ageOf(cell))
		}
	}
	return a.lastUses[(a.epoch-min(oldest, maxAge))&epochMask]
}

// add records that the key at l leaves the front.
func (a *ages) add(l *Loc) {
	if a.parts == nil || l.Space.nodes {
		return
	}
	part, bucket, tag := ageKey(l)
	if a.parts[part] == nil {
		a.resize(part)
	}
	buckets := a.parts[part]
	a.put(&buckets[bucket&(len(buckets)-1)], tag<<epochBits|a.epoch)
	a.inEpoch++
	if a.inEpoch*ageParts >= int64(a.sweptPart+1)*a.epochLength {
		a.sweep(a.sweptPart)
		if a.sweptPart++; a.sweptPart == ageParts {
			a.lastUses[(a.epoch+1)&epochMask] = a.lastUses[a.epoch]
			a.epoch, a.inEpoch, a.sweptPart = (a.epoch+1)&epochMask, 0, 0
		}
	}
}

// put stores a cell in place of the one with the same tag, of a free one, or of the oldest one. Of two cells that compete
// for one place, the younger one stays.
func (a *ages) put(b *ageBucket, cell uint16) {
	target, targetAge := 0, -1
	for i, other := range b {
		age := int(a.ageOf(other))
		if other>>epochBits == cell>>epochBits {
			target, targetAge = i, age
			break
		}
		if other == 0 {
			age = epochMask + 1
		}
		if age > targetAge {
			target, targetAge = i, age
		}
	}
	if targetAge >= int(a.ageOf(cell)) {
		b[target] = cell
	}
}

// sweep frees the cells of a part that have reached maxAge, and adapts the size of the part.
func (a *ages) sweep(part int) {
	buckets := a.parts[part]
	for i := range buckets {
		for j, cell := range &buckets[i] {
			if a.ageOf(cell) >= maxAge {
				buckets[i][j] = 0
			}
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
