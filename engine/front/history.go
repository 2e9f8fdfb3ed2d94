package front

// history remembers the recency words of entries that were evicted from the front, so that eviction from the disk can rank cold keys.
// It is a set-associative table. A full bucket forgets the word that ranks highest, so a table that is too small for all keys knows those
// that are most worth keeping. A lookup returns the word of another key with a probability of at most 2^-13.
//
// The table is split into parts that are resized one at a time, which keeps the pause short.
type history struct {
	parts       [][]historyBucket // nil while the history is off
	wantBuckets int               // per part
	bytes       int64
	sinceResize int // calls of add
}

// historyBucket fills one cache line.
type historyBucket [8]struct {
	tag uint32 // bits of the key's hash, which also determine the bucket; 0: the cell is free
	use uint32
}

const (
	historyParts      = 1024
	historyBucketSize = 64
	maxPartBuckets    = 1 << 16
	addsPerResize     = 32

	// HistoryBytesPerKey is the size of a history in which few buckets overflow, per key.
	HistoryBytesPerKey = 16
)

// SetHistorySize sets the memory for the recency words of evicted entries, in bytes. The table adapts gradually. 0 frees it at once.
func (f *Front) SetHistorySize(bytes int64) {
	h := &f.history
	if bytes <= 0 {
		*h = history{}
		return
	}
	if h.parts == nil {
		h.parts = make([][]historyBucket, historyParts)
	}
	h.wantBuckets = int(min(max(bytes/historyParts/historyBucketSize, 1), maxPartBuckets))
}

// HistoryBytes returns the memory that the history uses, on the Go heap.
func (f *Front) HistoryBytes() int64 { return f.history.bytes }

// PastUse returns the recency word that the key at l had when it was last evicted, if the history has it. It needs the shared lock.
func (f *Front) PastUse(l *Loc) (use uint32, ok bool) { return f.history.get(l) }

func (h *history) get(l *Loc) (use uint32, ok bool) {
	if h.parts == nil || l.Space.nodes {
		return 0, false
	}
	part, tag := historyKey(l)
	if buckets := h.parts[part]; buckets != nil {
		for _, cell := range bucketOf(buckets, tag) {
			if cell.tag == tag {
				return cell.use, true
			}
		}
	}
	return 0, false
}

func historyKey(l *Loc) (part int, tag uint32) {
	hash := (l.Hash ^ uint64(l.Space.Number)<<keyHashBits) * 0x9e3779b97f4a7c15
	return int(hash >> 22 % historyParts), max(uint32(hash>>32), 1)
}

func bucketOf(buckets []historyBucket, tag uint32) *historyBucket {
	return &buckets[uint64(tag)*uint64(len(buckets))>>32]
}

// add records the recency word of an entry that is being evicted.
func (h *history) add(l *Loc, use uint32, rank func(use uint32) uint32) {
	if h.parts == nil || l.Space.nodes {
		return
	}
	part, tag := historyKey(l)
	h.sinceResize++
	size := len(h.parts[part])
	if size == 0 || h.sinceResize >= addsPerResize && (h.wantBuckets > size+size/4 || h.wantBuckets < size-size/8) {
		h.resize(part, rank)
	}
	bucketOf(h.parts[part], tag).put(tag, use, rank)
}

func (h *history) resize(part int, rank func(use uint32) uint32) {
	old, buckets := h.parts[part], make([]historyBucket, h.wantBuckets)
	for i := range old {
		for _, cell := range old[i] {
			if cell.tag != 0 {
				bucketOf(buckets, cell.tag).put(cell.tag, cell.use, rank)
			}
		}
	}
	h.parts[part], h.sinceResize = buckets, 0
	h.bytes += int64(len(buckets)-len(old)) * historyBucketSize
}

// put stores a word. Cells are used in order and never freed, so a free cell ends the search for the tag.
func (b *historyBucket) put(tag, use uint32, rank func(use uint32) uint32) {
	for i := range b {
		if b[i].tag == tag || b[i].tag == 0 {
			b[i].tag, b[i].use = tag, use
			return
		}
	}
	worst, worstRank := -1, rank(use)
	for i := range b {
		if r := rank(b[i].use); r >= worstRank {
			worst, worstRank = i, r
		}
	}
	if worst >= 0 {
		b[worst].tag, b[worst].use = tag, use
	}
}
