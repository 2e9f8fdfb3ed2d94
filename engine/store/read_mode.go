package store

import (
	"errors"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/aio"
)

// A read that hits the page cache is the cheapest. A miss costs about three times the CPU time of direct I/O, because the
// kernel allocates pages and later reclaims them. Batches therefore choose by the share of hits, separately for tables and
// value files: the tables often fit into the page cache when the values do not. The stores of a node share the page cache,
// and so they share the choice.

// ReadMode determines how batches read a kind of file.
type ReadMode uint8

const (
	ReadAuto     ReadMode = iota // by the share of reads that hit the page cache
	ReadBuffered                 // through the page cache
	ReadDirect                   // with direct I/O, where it is available
)

const (
	// hitWindow is the number of buffered reads over which the share of hits is measured.
	hitWindow = 512
	// Direct I/O begins below minHitShare, and ends above maxHitShare. CPU time alone would justify higher shares, but each
	// hit also saves one of the disk's operations.
	minHitShare = 0.4
	maxHitShare = 0.55
	// One in probeInterval batches still uses the page cache, to measure the share and to let the cache warm up.
	probeInterval = 64
	// cachedPageSize is the least that a miss adds to the page cache.
	cachedPageSize = 4 << 10
	// minDirectHandles is the number of descriptors that direct I/O needs. A round keeps up to aio.Depth files open,
	// and each queue has a descriptor.
	minDirectHandles = 3*aio.Depth + aio.MaxQueues
)

var errFewFiles = errors.New("the limit on open files is too low")

// fileKind distinguishes the files that have separate read modes.
type fileKind uint8

const (
	tableKind fileKind = iota
	valueKind
	fileKinds
)

// readModes is a node's choice between the page cache and direct I/O.
type readModes struct {
	kinds       [fileKinds]kindMode
	batches     atomic.Uint64
	directReads atomic.Int64
	unavailable atomic.Pointer[error] // the reason why direct I/O cannot be used, or nil
}

// kindMode is the choice for one kind of file.
type kindMode struct {
	configured atomic.Uint32 // a ReadMode
	fewHits    atomic.Bool
	// warmUpMisses is the number of misses that are expected while the page cache warms up; see SetWarmUp.
	warmUpMisses atomic.Int64
	misses       atomic.Int64 // since fewHits was set

	mu struct {
		lock.Leaf
		window    hitCount
		missShare float64 // of the last complete window
	}
}

// hitCount counts buffered reads.
type hitCount struct{ reads, hits int }

// observe adds the buffered reads of a batch to the measurement.
func (k *kindMode) observe(c hitCount) {
	if c.reads == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	w := &k.mu.window
	if w.reads, w.hits = w.reads+c.reads, w.hits+c.hits; w.reads < hitWindow {
		return
	}
	share := float64(w.hits) / float64(w.reads)
	k.fewHits.Store(share < minHitShare || k.fewHits.Load() && share <= maxHitShare)
	if k.fewHits.Load() {
		k.misses.Add(int64(w.reads - w.hits))
	} else {
		k.misses.Store(0)
	}
	*w, k.mu.missShare = hitCount{}, 1-share
}

// prefersDirect reports whether few reads hit the page cache, although it has had the time to warm up.
func (k *kindMode) prefersDirect() bool {
	return k.fewHits.Load() && k.misses.Load() >= k.warmUpMisses.Load()
}

// isDirect reports whether a kind of file is read with direct I/O. A probe uses direct I/O only if that is forced.
func (m *readModes) isDirect(kind fileKind, probe bool) bool {
	k := &m.kinds[kind]
	mode := ReadMode(k.configured.Load())
	return (mode == ReadDirect || mode == ReadAuto && !probe && k.prefersDirect()) && m.unavailable.Load() == nil
}

// sweepsDirectly reports whether a sweep uses direct I/O. It cannot measure its hits, because the kernel reads ahead. So it also does
// if the tables are not expected to fit into the page cache, from which it would only evict other data.
func (m *readModes) sweepsDirectly() bool {
	k := &m.kinds[tableKind]
	exceedsCache := ReadMode(k.configured.Load()) == ReadAuto && k.warmUpMisses.Load() == 0
	return m.isDirect(tableKind, false) || exceedsCache && m.unavailable.Load() == nil
}

// chooseForBatch returns the kinds of files that the next batch reads with direct I/O.
func (m *readModes) chooseForBatch() [fileKinds]bool {
	probe := m.batches.Add(1)%probeInterval == 0
	return [...]bool{m.isDirect(tableKind, probe), m.isDirect(valueKind, probe)}
}

// disableDirectIO makes all stores of the node use the page cache from now on.
func (s *Store) disableDirectIO(reason error) {
	if s.cache.modes.unavailable.CompareAndSwap(nil, &reason) {
		s.options.Logger.Info("direct I/O is unavailable, so cold reads use the page cache", "reason", reason)
	}
}

// UsesDirectIO reports whether batches currently use direct I/O, and rarely Pebble, which reads one block at a time. A
// few large batches then keep the disk busy.
func (s *Store) UsesDirectIO() bool {
	m := s.cache.modes
	return (m.isDirect(tableKind, false) || m.isDirect(valueKind, false)) && s.direct.missShare.Load() < shareScale/16
}

// SetReadModes sets how the stores read tables and value files. The default is ReadAuto.
func (c *sharedCache) SetReadModes(tables, values ReadMode) {
	c.modes.kinds[tableKind].configured.Store(uint32(tables))
	c.modes.kinds[valueKind].configured.Store(uint32(values))
}

// SetWarmUp declares how many bytes of tables and of value files are expected to fit into the page cache, or 0 if they are
// not. ReadAuto then keeps reading them through the page cache, so that it warms up at full speed. The measurement overrules
// the expectation once the misses have loaded half of these bytes, and the share of hits is still low.
func (c *sharedCache) SetWarmUp(tableBytes, valueBytes int64) {
	for kind, bytes := range [fileKinds]int64{tableKind: tableBytes, valueKind: valueBytes} {
		var misses int64
		if bytes > 0 {
			misses = bytes/2/cachedPageSize + 2*hitWindow // the share lags by a window
		}
		c.modes.kinds[kind].warmUpMisses.Store(misses)
	}
}

// ReadMetrics describes how the stores that share a cache read cold keys.
type ReadMetrics struct {
	Tables, Values FileReadMetrics
	DirectReads    int64 // since the cache was created
}

// FileReadMetrics describes the reads of one kind of file.
type FileReadMetrics struct {
	Direct   bool
	HitShare float64 // of the recent reads through the page cache; 1 until it has been measured
}

// ReadMetrics returns the current read modes, and the measurements that they follow.
func (c *sharedCache) ReadMetrics() ReadMetrics {
	describe := func(kind fileKind) FileReadMetrics {
		k := &c.modes.kinds[kind]
		k.mu.Lock()
		defer k.mu.Unlock()
		return FileReadMetrics{c.modes.isDirect(kind, false), 1 - k.mu.missShare}
	}
	return ReadMetrics{describe(tableKind), describe(valueKind), c.modes.directReads.Load()}
}
