package aof

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// Log is the log of a node. All methods may be called concurrently.
type Log struct {
	opts  Options
	dir   vfs.File
	cache cacheID
	// fatal is a no-op during Open, which returns its errors, and Options.Fatal afterwards.
	fatal func(error)
	// skippedDamage is the result of SkippedDamage.
	skippedDamage error

	shards struct {
		lock.RWMutex[shardsLock]
		byID map[uint64]*ShardLog
	}

	stop       chan struct{}
	background sync.WaitGroup
	// hurry makes the keeper stop filling the next segment, because an append is waiting or the log is shutting down.
	hurry atomic.Bool
	// syncSoon makes the ticker sync without waiting for its next tick.
	syncSoon chan struct{}
	// syncsEachAppend mirrors mu.policy == Always for the keeper, which fills segments without the lock.
	syncsEachAppend atomic.Bool
	// segmentSize starts as Options.SegmentSize; see SetSegmentSize.
	segmentSize atomic.Int64
	wantSpares  atomic.Int64 // see SetSpares
	// policyChange serializes SetPolicy and ClearForgotten.
	policyChange lock.Mutex[policyLock]

	mu struct {
		lock.Mutex[logLock]
		segments []*segment // in order; the last one is current
		next     *segment   // the prepared next segment, or nil
		spares   []spare

		// A position is a count of the record bytes written since Open, across all segments.
		written       int64
		synced        int64 // everything up to here is on stable storage
		watermark     int64 // the sync watermark of the last written record
		contentEnd    int64 // the end of the last record that is not a watermark record
		writtenAtTick int64 // the value of written at the last tick
		carried       int64 // the part of written that carry has copied
		// acknowledgedEarly is the end of the last record that was appended under a policy other than Always.
		acknowledgedEarly int64

		terms           termTables // as of the last written record
		summaryOutdated bool       // terms has changed since the last summary

		syncing bool // a goroutine is syncing the current segment without holding the lock
		closing bool
		failed  error // non-nil once the log has failed or is closed

		policy   SyncPolicy
		recorded SyncPolicy // the policy stored in the log's records
		forgot   bool

		retire     bool // the leading segments may have no live entries
		keeping    bool // the keeper is busy, and may have released the lock
		prepareErr error
		retireErr  error

		retiring      bool   // retireLocked is running
		retirements   uint64 // finished calls of retireLocked
		shrink        bool   // Shrink was called
		shrinking     bool   // shrinkLocked is running
		erase         bool   // Erase was called, and eraseLocked has not succeeded since
		erasedThrough uint32 // the last segment whose file must not be reused
		lean          bool   // no spare files are kept: no segment has filled up since Shrink
		shrunkAt      int64  // written at the last Shrink, or 0

		writes, syncs   uint64
		lastSync        time.Duration
		syncTime        time.Duration
		slowestSync     time.Duration
		segmentsRetired uint64
	}
	lastStats atomic.Pointer[Stats] // the last result of Stats

	// changed is signalled when a sync ends, a segment is prepared, or the log fails or closes.
	changed sync.Cond
	// work is signalled when the keeper may have work.
	work sync.Cond
}

// Open loads the log in opts.Dir, creating it if necessary, and starts a new segment.
func Open(opts Options) (*Log, error) {
	opts.EnsureDefaults()
	if err := opts.Validate(); err != nil {
		return nil, fmt.Errorf("invalid log options: %w", err)
	}
	l := &Log{opts: opts, stop: make(chan struct{}), syncSoon: make(chan struct{}, 1), fatal: func(error) {}}
	l.segmentSize.Store(opts.SegmentSize)
	l.changed.L, l.work.L = &l.mu, &l.mu
	l.shards.byID = make(map[uint64]*ShardLog)
	if err := l.open(); err != nil {
		return nil, errors.Join(err, l.closeFiles())
	}
	l.fatal = opts.Fatal
	l.background.Go(l.runKeeper)
	l.background.Go(l.runTicker)
	return l, nil
}

func (l *Log) open() error {
	fs := l.opts.FS
	if err := fs.MkdirAll(l.opts.Dir, 0o755); err != nil {
		return fmt.Errorf("creating the log directory: %w", err)
	}
	var err error
	if l.dir, err = fs.OpenDir(l.opts.Dir); err != nil {
		return fmt.Errorf("opening the log directory: %w", err)
	}
	l.cache = cacheID{boot: l.opts.BootID, mount: mountID(fs, l.dir)}
	ld, err := load(fs, l.opts.Dir, openForAppending(fs))
	l.mu.segments = ld.segments
	if err != nil {
		return err
	}
	l.checkWriteback(ld)
	if err := l.acceptFlaws(ld); err != nil {
		return err
	}
	if len(ld.segments) == 0 {
		if err := l.syncParent(); err != nil {
			return err
		}
	} else if err := l.rewriteTail(ld); err != nil {
		return err
	}
	if err := l.collectSpares(ld); err != nil {
		return err
	}
	for id, e := range ld.shards {
		l.shards.byID[id] = newShardLog(l, id, *e)
	}
	l.mu.terms, l.mu.summaryOutdated = ld.terms, len(ld.segments) > 0
	l.setPolicyLocked(l.opts.Policy)
	l.mu.recorded = l.opts.Policy
	l.mu.forgot = ld.mayHaveForgotten(l.cache)
	if err := l.beginFirst(ld); err != nil {
		return err
	}
	for _, m := range ld.markers { // the begin record now has their effect
		l.removeMarker(m)
	}
	return nil
}

// acceptFlaws writes the corrections of a loaded log, and reports its damage.
func (l *Log) acceptFlaws(ld *loadedLog) error {
	if len(ld.flaws) == 0 {
		return nil
	}
	for _, c := range ld.corrections {
		if err := c.write(); err != nil {
			return err
		}
	}
	l.opts.Logger.Error("the log has damaged records; continuing with the intact ones", "error", ld.flaws[0])
	l.skippedDamage = ld.flaws[0]
	for _, e := range ld.shards {
		if len(e.damaged) > 0 {
			l.skippedDamage = nil
		}
	}
	return nil
}

// syncParent syncs the parent directory, to make the creation of the log directory durable.
func (l *Log) syncParent() error {
	if err := fsutil.SyncDir(l.opts.FS.OpenDir, l.opts.FS.PathDir(l.opts.Dir)); err != nil {
		return fmt.Errorf("syncing the parent of the log directory: %w", err)
	}
	return nil
}

// beginFirst prepares the first segment after Open, which is small so that Open is fast, and writes and syncs its
// begin record. That record makes the discarding of a torn tail permanent.
func (l *Log) beginFirst(ld *loadedLog) error {
	seq, start := uint32(1), uint32(1)
	if n := len(ld.segments); n > 0 {
		tail := ld.segments[n-1]
		seq, start = tail.seq+1, ld.segments[0].seq
		if seq == 0 {
			return errors.New("the log has run out of segment numbers")
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hurry.Store(true)
	if err := l.prepareLocked(seq, min(firstFill, l.opts.SegmentSize)); err != nil {
		return err
	}
	if err := l.beginNextLocked(start); err != nil {
		return err
	}
	return l.awaitSyncLocked(l.mu.written)
}

// Shard returns the log of a shard, creating an empty one if necessary.
func (l *Log) Shard(id uint64) *ShardLog {
	l.shards.RLock()
	s := l.shards.byID[id]
	l.shards.RUnlock()
	if s != nil {
		return s
	}
	l.shards.Lock()
	defer l.shards.Unlock()
	if s = l.shards.byID[id]; s == nil {
		s = newShardLog(l, id, newEntries())
		l.shards.byID[id] = s
	}
	return s
}

// Shards returns the IDs of all known shards in ascending order, including those without entries.
func (l *Log) Shards() []uint64 {
	l.shards.RLock()
	defer l.shards.RUnlock()
	ids := make([]uint64, 0, len(l.shards.byID))
	for id := range l.shards.byID {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// Close stops the background goroutines, syncs the log, marks it as cleanly closed and closes its files.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.mu.closing {
		l.mu.Unlock()
		return ErrClosed
	}
	l.mu.closing = true
	l.hurry.Store(true)
	l.changed.Broadcast()
	l.work.Signal()
	l.mu.Unlock()
	close(l.stop)
	l.background.Wait()

	l.mu.Lock()
	err := l.writeClosedLocked()
	for l.mu.syncing {
		l.changed.Wait()
	}
	if l.mu.failed == nil {
		l.mu.failed = ErrClosed
	}
	l.mu.Unlock()
	return errors.Join(err, l.closeFiles())
}

// writeClosedLocked syncs the log and a summary, then writes and syncs the record that marks a clean shutdown. The record is
// omitted if there is no space for it.
func (l *Log) writeClosedLocked() error {
	if l.mu.failed != nil {
		return l.mu.failed
	}
	l.writeSummaryLocked()
	if err := l.awaitSyncLocked(l.mu.written); err != nil {
		return err
	}
	_, err := l.appendLocked(appendControl(nil, record{kind: kindClosed}), 0, onlyIfRoom)
	if errors.Is(err, errSegmentFull) || errors.Is(err, ErrNoRoom) {
		return nil
	}
	if err != nil {
		return err
	}
	return l.awaitSyncLocked(l.mu.written)
}

func (l *Log) closeFiles() error {
	l.mu.Lock()
	all := l.allSegmentsLocked()
	spares := l.mu.spares
	l.mu.spares = nil
	l.mu.Unlock()
	var errs []error
	for _, s := range all {
		s.pin.Lock()
		if s.file != nil {
			errs = append(errs, s.file.Close())
			s.file = nil
		}
		s.pin.Unlock()
	}
	for _, sp := range spares {
		errs = append(errs, sp.file.Close())
	}
	if l.dir != nil {
		errs = append(errs, l.dir.Close())
	}
	return errors.Join(errs...)
}

// Stats holds the log's metrics. Counters start at Open.
type Stats struct {
	Segments        int    // excluding spares and the prepared segment
	Spares          int    // files kept for reuse, including the prepared segment
	Bytes           int64  // total size of all files
	Used            int64  // part of Bytes that the records of Segments take
	Writes          uint64 // system calls that appended records
	Written         int64  // bytes of records
	Unsynced        int64  // bytes of Written that are not yet on stable storage
	Carried         int64  // bytes of Written that are copies of entries in older segments
	Room            int64  // free bytes in the current segment and the prepared one
	Syncs           uint64
	SyncTime        time.Duration // total duration of all syncs
	LastSync        time.Duration
	SlowestSync     time.Duration
	SegmentsRetired uint64
	// PrepareErr is the error from preparing the next segment, such as a full disk. While it persists, entries are
	// rejected once the current segment is full. Preparation is retried every second.
	PrepareErr error
}

// statsLockTimeout is how long Stats and Pinned wait for the log's lock, which is held during writes.
const statsLockTimeout = 100 * time.Millisecond

// tryLock acquires l.mu, or returns false after statsLockTimeout, as happens when the disk is unresponsive.
func (l *Log) tryLock() bool {
	for waited := time.Duration(0); !l.mu.TryLock(); waited += time.Millisecond {
		if waited >= statsLockTimeout {
			return false
		}
		time.Sleep(time.Millisecond)
	}
	return true
}

// Stats returns the log's metrics. While the disk is unresponsive, it returns the previous result.
func (l *Log) Stats() Stats {
	if !l.tryLock() {
		if last := l.lastStats.Load(); last != nil {
			return *last
		}
		return Stats{}
	}
	defer l.mu.Unlock()
	st := Stats{
		Segments:        len(l.mu.segments),
		Spares:          len(l.mu.spares),
		Writes:          l.mu.writes,
		Written:         l.mu.written,
		Unsynced:        l.mu.written - l.mu.synced,
		Carried:         l.mu.carried,
		Syncs:           l.mu.syncs,
		SyncTime:        l.mu.syncTime,
		LastSync:        l.mu.lastSync,
		SlowestSync:     l.mu.slowestSync,
		SegmentsRetired: l.mu.segmentsRetired,
		PrepareErr:      l.mu.prepareErr,
	}
	for _, s := range l.mu.segments {
		st.Bytes += s.onDisk()
		st.Used += s.end
	}
	if len(l.mu.segments) > 0 {
		st.Room = max(l.currentLocked().size-l.currentLocked().end, 0)
	}
	for _, sp := range l.mu.spares {
		st.Bytes += sp.size
	}
	if l.mu.next != nil {
		st.Spares++
		st.Room += l.mu.next.size
		st.Bytes += l.mu.next.onDisk()
	}
	l.lastStats.Store(&st)
	return st
}

// onDisk returns the size of the segment's file in bytes. The caller must hold Log.mu.
func (s *segment) onDisk() int64 { return max(s.size, s.end) }

// Pinned returns the shards whose oldest entries pin more than bound bytes of segments, including the current one.
// The caller should checkpoint these shards and then call CutBelow even if the checkpoint had no changes, because
// that carries an idle shard's remaining entries forward. While the disk is unresponsive, Pinned returns nil.
func (l *Log) Pinned(bound int64) []uint64 {
	if !l.tryLock() {
		return nil
	}
	var total int64
	var needed uint32 // older segments are beyond the bound
	for i := len(l.mu.segments) - 1; i >= 0; i-- {
		s := l.mu.segments[i]
		if total += s.onDisk(); total > bound {
			needed = s.seq + 1
			break
		}
	}
	l.mu.Unlock()
	var pinned []uint64
	for _, id := range l.Shards() {
		s := l.Shard(id)
		s.mu.RLock()
		if oldest := s.mu.entries.oldest(); oldest != nil && oldest.seq < needed {
			pinned = append(pinned, id)
		}
		s.mu.RUnlock()
	}
	return pinned
}
