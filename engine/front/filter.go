package front

// Each page of a key namespace can have a Bloom filter that contains all of its cold keys. A key that has no entry and
// is not in the filter does not exist, so new keys and misses need no lookup in the store.
//
// A key becomes cold only by leaving the front, and is added to the filter at that time. Keys are never removed.
// Instead the owner builds a new filter from a scan of the store once lookups of absent keys have cost about as much
// as that scan. A page without such lookups never gets a filter.
//
// A scan needs no snapshot. A key that is cold when the build ends was either in the store during the whole build, so
// that the scan has seen it, or has left the front during the build, which has added it to the new filter.

const (
	// FilterBytesPerKey is the size of a new filter. It has one false positive in a thousand, and three in a hundred
	// after the number of keys has doubled.
	FilterBytesPerKey = 2
	// turnoverBytesPerKey is the size of a filter that replaces one whose keys have been replaced, as in a full cache. It has one false
	// positive in a thousand after all keys have been replaced once more.
	turnoverBytesPerKey = 4

	// minFilterBytesPerKey is the size of the smallest filter, which has three false positives in ten. If the limit is
	// lower, only some pages have one.
	minFilterBytesPerKey = 0.5

	filterBlockSize = 64
	// keysPerLookup is the number of keys that a scan reads in the time of one lookup.
	keysPerLookup    = 16
	minWastedLookups = 4
)

// filterBlock is one cache line, in which a key sets one bit of each word.
type filterBlock [filterBlockSize / 8]uint64

// bloomFilter is a blocked Bloom filter of positions.
type bloomFilter []filterBlock

// locate returns the block of a position, and six bits for each word of the block.
func (b bloomFilter) locate(slot uint16, hash uint64) (block *filterBlock, bits uint64) {
	h := (hash ^ uint64(slot)<<keyHashBits) * 0x9e3779b97f4a7c15
	return &b[(h>>32)*uint64(len(b))>>32], (h ^ h>>32) * 0xd6e8feb86659fd93 >> 16
}

// add inserts a position, and reports whether that has changed the filter.
func (b bloomFilter) add(slot uint16, hash uint64) (changed bool) {
	block, bits := b.locate(slot, hash)
	var missing uint64
	for i := range block {
		bit := uint64(1) << (bits >> (6 * i) & 63)
		missing |= bit &^ block[i]
		block[i] |= bit
	}
	return missing != 0
}

func (b bloomFilter) mayContain(slot uint16, hash uint64) bool {
	block, bits := b.locate(slot, hash)
	for i := range block {
		if block[i]>>(bits>>(6*i)&63)&1 == 0 {
			return false
		}
	}
	return true
}

// pageFilter is the filter of one page, with the counters that determine when it is rebuilt.
type pageFilter struct {
	current bloomFilter // nil if any key may be cold
	next    bloomFilter // the filter that is being built, or nil
	wasted  int64       // lookups of absent keys since the last build began
	changes int64       // keys added or deleted since then
	queued  bool        // the page is in filters.queue, or is being built
}

// hasTurnedOver reports whether about as many keys have been both added and deleted since the last build as the page has.
func (p *pageFilter) hasTurnedOver(keys int64) bool { return p.current != nil && p.changes > 2*keys }

// filters is the state that the filters of a front share.
type filters struct {
	limit int64 // bytes
	bytes int64
	queue []FilterBuild
}

// FilterBuild is the construction of the filter for the slots From to To, exclusive, of a namespace.
type FilterBuild struct {
	Space    *Space
	From, To uint16
}

func (b FilterBuild) filter() *pageFilter { return &b.Space.filters[b.From/pageSlots] }

// filterExcludes reports whether the filter proves that no cold key has this position.
func (sp *Space) filterExcludes(slot uint16, hash uint64) bool {
	filter := sp.filters[slot/pageSlots].current
	return filter != nil && !filter.mayContain(slot, hash)
}

// prefetchFilter loads the filter's cache line for a position. The result is like that of FindTogether.
func (sp *Space) prefetchFilter(slot uint16, hash uint64) uint64 {
	filter := sp.filters[slot/pageSlots].current
	if filter == nil {
		return 0
	}
	block, _ := filter.locate(slot, hash)
	return block[0]
}

// markCold records that the live, clean entry at l is about to leave the front.
func (f *Front) markCold(l *Loc) {
	f.setComplete(l.Space, l.slot, false)
	p := &l.Space.filters[l.Slot/pageSlots]
	if p.current != nil && p.current.add(l.Slot, l.Hash) {
		p.changes++
	}
	if p.next != nil {
		p.next.add(l.Slot, l.Hash)
	}
}

// noteWastedLookup records that the store does not have the key at l, and queues a build if that would pay off.
func (f *Front) noteWastedLookup(l *Loc) {
	if l.Space.nodes || f.filters.limit == 0 {
		return
	}
	page := l.Slot / pageSlots
	p, keys := &l.Space.filters[page], l.Space.sums[page]
	p.wasted++
	scanCost := keys / keysPerLookup
	if p.hasTurnedOver(keys) { // false positives will only become more frequent
		scanCost /= 4
	}
	if p.queued || p.wasted < max(scanCost, minWastedLookups) || p.current != nil && p.changes <= keys/8 {
		return
	}
	p.queued = true
	f.filters.queue = append(f.filters.queue, FilterBuild{l.Space, page * pageSlots, (page + 1) * pageSlots})
}

// SetFilterLimit bounds the memory of the filters, and returns the bytes in use, which are on the Go heap. With a limit
// of 0, which is the default, there are no filters.
func (f *Front) SetFilterLimit(bytes int64) (used int64) {
	f.filters.limit = bytes
	for _, sp := range f.spaces {
		if f.filters.bytes <= bytes+bytes/8 { // with a margin, since limits vary in small steps
			break
		}
		if sp != nil {
			f.dropFilters(sp, bytes)
		}
	}
	return f.filters.bytes
}

// dropFilters frees filters of a namespace until all filters together take at most keep bytes.
func (f *Front) dropFilters(sp *Space, keep int64) {
	for i := 0; i < len(sp.filters) && f.filters.bytes > keep; i++ {
		if p := &sp.filters[i]; p.current != nil {
			f.filters.bytes -= int64(len(p.current)) * filterBlockSize
			p.current = nil
		}
	}
}

// HasFilterBuilds reports whether BeginFilterBuild may have work.
func (f *Front) HasFilterBuilds() bool { return len(f.filters.queue) > 0 }

// BeginFilterBuild starts the next build, if there is one. The caller then reads the store, passes all keys of the
// slots to AddToFilter, and calls EndFilterBuild. All three need the exclusive lock.
func (f *Front) BeginFilterBuild() (b FilterBuild, ok bool) {
	var allKeys int64
	for _, sp := range f.spaces {
		if sp != nil && !sp.dead {
			allKeys += sp.keys()
		}
	}
	roomPerKey := float64(f.filters.limit) / float64(allKeys+1)
	scarce := roomPerKey < minFilterBytesPerKey
	for len(f.filters.queue) > 0 {
		b, f.filters.queue[0] = f.filters.queue[0], FilterBuild{}
		f.filters.queue = f.filters.queue[1:]
		p, keys := b.filter(), b.Space.sums[b.From/pageSlots]
		bytesPerKey := min(max(roomPerKey, minFilterBytesPerKey), FilterBytesPerKey)
		if p.hasTurnedOver(keys) && roomPerKey >= 4*turnoverBytesPerKey { // the front needs the memory more, if it is short
			bytesPerKey = turnoverBytesPerKey
		}
		p.wasted, p.changes = 0, 0
		blocks := int64(bytesPerKey*float64(keys))/filterBlockSize + 1
		if b.Space.dead || scarce && f.filters.bytes+(blocks-int64(len(p.current)))*filterBlockSize > f.filters.limit {
			p.queued = false
			continue
		}
		p.next = make(bloomFilter, blocks)
		f.filters.bytes += int64(len(p.next)) * filterBlockSize
		return b, true
	}
	return FilterBuild{}, false
}

// AddToFilter adds the position of a stored key to the filter that is being built.
func (f *Front) AddToFilter(b FilterBuild, slot uint16, hash uint64) { b.filter().next.add(slot, hash) }

// EndFilterBuild puts the new filter into use if the scan was complete, and discards it otherwise.
func (f *Front) EndFilterBuild(b FilterBuild, complete bool) {
	p := b.filter()
	if complete && !b.Space.dead {
		p.current, p.next = p.next, p.current
	}
	f.filters.bytes -= int64(len(p.next)) * filterBlockSize
	p.next, p.queued = nil, false
}
