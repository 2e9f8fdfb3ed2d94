package aof

import (
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/internal/invariants"
)

const (
	// controlReserve is the number of bytes at the end of a segment that are reserved for control records, which are
	// needed to free space when the disk is full.
	controlReserve = 4096
	// maxWrite is the maximum size in bytes of a write of several entries. A single entry may be larger.
	maxWrite = 4 << 20
	// earlySyncBytes is the amount of unsynced data that starts a sync in the background. It shortens the sync at the end
	// of a segment, for which all appends wait.
	earlySyncBytes = 16 << 20
	// fileBlockSize is the block size of common file systems.
	fileBlockSize = 4096
)

// room selects how an append behaves when the current segment is full and the next one is not prepared.
type room uint8

const (
	waitForRoom room = iota // for entries: waits for the next segment
	useReserve              // for control records: uses controlReserve, and waits once that is exhausted
	onlyIfRoom              // for control records: returns errSegmentFull instead of waiting for the next segment
)

// ErrNoRoom is returned when there is no disk space for the entries or for a new segment. None of the entries was
// stored.
var ErrNoRoom = errors.New("no disk space for the log")

var (
	errSegmentFull = errors.New("the segment is full")
	errRotated     = errors.New("the log has switched to another segment")
)

// appendResult describes where an append wrote its records.
type appendResult struct {
	segment  *segment
	offset   int64 // in the segment
	position int64 // log position after the last byte
	mustSync bool  // the policy was Always
}

// append writes the finished records in buf with a single write. entries is the number of those records that are
// entries. If acknowledge is set, append returns only when the records are as durable as the sync policy requires.
func (l *Log) append(buf []byte, entries int, how room, acknowledge bool) (appendResult, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w, err := l.appendLocked(buf, entries, how)
	if err == nil && acknowledge && w.mustSync {
		err = l.awaitSyncLocked(w.position)
	}
	return w, err
}

// awaitSync waits until the log is on stable storage up to position.
func (l *Log) awaitSync(position int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.awaitSyncLocked(position)
}

// appendIn is like append without acknowledge, but returns errRotated unless the records would go to segment seq. It
// counts them as carried.
func (l *Log) appendIn(seq uint32, buf []byte, entries int) (appendResult, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.makeRoomLocked(int64(len(buf)), waitForRoom); err != nil {
		return appendResult{}, err
	}
	if l.currentLocked().seq != seq {
		return appendResult{}, errRotated
	}
	w, err := l.appendLocked(buf, entries, waitForRoom)
	if err == nil {
		l.mu.carried += int64(len(buf))
	}
	return w, err
}

// appendLocked writes the records to the current segment without syncing them. It may release the lock while it waits
// for space, but holds it from choosing the offset until the write completes.
func (l *Log) appendLocked(buf []byte, entries int, how room) (appendResult, error) {
	if err := l.makeRoomLocked(int64(len(buf)), how); err != nil {
		return appendResult{}, err
	}
	s := l.currentLocked()
	w := appendResult{segment: s, offset: s.end}
	if err := l.writeLocked(buf); err != nil {
		return appendResult{}, err
	}
	s.live += entries
	l.mu.contentEnd = l.mu.written
	if l.mu.policy != Always {
		l.mu.acknowledgedEarly = l.mu.written
	}
	if l.mu.policy != Always && !l.mu.syncing && l.mu.written-l.mu.synced >= earlySyncBytes {
		select {
		case l.syncSoon <- struct{}{}:
		default:
		}
	}
	w.position, w.mustSync = l.mu.written, l.mu.policy == Always
	return w, nil
}

func (l *Log) currentLocked() *segment { return l.mu.segments[len(l.mu.segments)-1] }

// writeLocked seals the records and writes them at the end of the current segment.
func (l *Log) writeLocked(buf []byte) error {
	s := l.currentLocked()
	invariants.Check(s.base+s.end == l.mu.written, "the log's position is not the end of its last segment")
	watermark := max(l.mu.synced-s.base, segmentHeaderSize)
	seal(buf, s.end, s.incarnation, watermark)
	if err := l.writeAtLocked(s, buf); err != nil {
		return err
	}
	if l.mu.terms.applyAll(buf) {
		l.mu.summaryOutdated = true
	}
	s.end += int64(len(buf))
	l.mu.written += int64(len(buf))
	l.mu.watermark = l.mu.synced
	l.mu.writes++
	return nil
}

// writeAtLocked writes sealed records at the end of a segment. On a copy-on-write file system this needs free space
// even though the segment is preallocated. If the disk is full, the partial write is erased and the error wraps
// ErrNoRoom. Any other error fails the log.
func (l *Log) writeAtLocked(s *segment, buf []byte) error {
	n, err := s.write(buf)
	maxWritten, freeSpace := n, l.opts.NoRoom
	if len(buf) > minFill {
		freeSpace = l.opts.NoRoomForLarge
	}
	for IsNoSpace(err) && freeSpace() {
		n, err = s.write(buf)
		maxWritten = max(maxWritten, n)
	}
	if err == nil {
		return nil
	}
	err = fmt.Errorf("writing %s at offset %d: %w", s.path, s.end, err)
	if IsNoSpace(err) {
		// The partial write may contain complete records, which a restart would replay.
		erased := s.erase(s.end, int64(maxWritten))
		if erased == nil {
			return fmt.Errorf("%w: %w", ErrNoRoom, err)
		}
		err = errors.Join(err, erased)
	}
	return l.failLocked(err)
}

// write writes buf at the end of the segment. If buf ends within a new block, write first fills that block with zeros.
// Otherwise the kernel would read the block's old contents once they have left the page cache, and all appends would wait
// for that read behind the disk's other work.
func (s *segment) write(buf []byte) (n int, err error) {
	end := s.end + int64(len(buf))
	if last := end - end%fileBlockSize; s.end <= last && last < end && last+fileBlockSize <= s.size {
		if _, err := s.file.WriteAt(zeros[:fileBlockSize], last); err != nil && !IsNoSpace(err) {
			return 0, err
		}
	}
	return s.file.WriteAt(buf, s.end)
}

// erase overwrites n bytes at offset from with zeros, and syncs the file.
func (s *segment) erase(from, n int64) error {
	if n == 0 {
		return nil
	}
	for to := from + n; from < to; from += fillStep {
		if _, err := s.file.WriteAt(zeros[:min(to-from, fillStep)], from); err != nil {
			return err
		}
	}
	return s.file.SyncData()
}

// makeRoomLocked waits until the current segment can take need bytes, rotating to the next segment if necessary. A
// record larger than a segment is written at the start of a new segment, which grows to hold it.
func (l *Log) makeRoomLocked(need int64, how room) error {
	for hurried := false; ; {
		if l.mu.failed != nil {
			return l.mu.failed
		}
		if l.mu.closing && how != onlyIfRoom {
			return ErrClosed
		}
		s := l.currentLocked()
		limit := s.size
		if how == waitForRoom {
			limit -= controlReserve
		}
		if s.end+need <= limit || (s.fresh() && how == waitForRoom) {
			return nil
		}
		switch {
		case l.mu.next == nil && how == onlyIfRoom:
			return errSegmentFull
		case l.mu.syncing:
			l.changed.Wait()
		case l.mu.next != nil:
			l.mu.lean = false
			if err := l.rotateLocked(); err != nil {
				return err
			}
		case IsNoSpace(l.mu.prepareErr) && !hurried: // the keeper uses Options.NoRoom only if an append waits
			l.mu.prepareErr = nil
			l.work.Signal()
		case l.mu.prepareErr != nil:
			err := l.mu.prepareErr
			l.mu.prepareErr = nil
			l.work.Signal()
			return fmt.Errorf("%w: %w", ErrNoRoom, err)
		default:
			hurried = true
			l.hurry.Store(true)
			l.changed.Wait()
		}
	}
}

// fresh reports whether the segment is no longer than its header plus the largest possible begin record.
func (s *segment) fresh() bool {
	return s.end <= segmentHeaderSize+recordSize(beginInfoFixedSize+maxBootIDLength)
}

// rotateLocked switches to the prepared segment. It first syncs the current one (L3) with the lock held, so all
// appends stall once per segment. No other sync may be in flight, because the operating system might report a failure
// only to that sync.
func (l *Log) rotateLocked() error {
	invariants.Check(!l.mu.syncing, "the log rotates during a sync")
	if err := l.syncCurrentLocked(); err != nil {
		return err
	}
	if err := l.beginNextLocked(l.mu.segments[0].seq); err != nil {
		return err
	}
	l.mu.retire = true // the old segment may never have had an entry; beginNextLocked has woken the keeper
	return nil
}

// syncCurrentLocked syncs the current segment without releasing the lock.
func (l *Log) syncCurrentLocked() error {
	s := l.currentLocked()
	began := l.opts.Now()
	if err := s.file.SyncData(); err != nil {
		if err = l.retrySyncLocked(s, err); err != nil {
			return l.failLocked(fmt.Errorf("syncing %s: %w", s.path, err))
		}
	}
	l.countSyncLocked(l.mu.written, l.opts.Now().Sub(began))
	return nil
}

// countSyncLocked records a completed sync: it updates the metrics, advances the synced position and wakes waiters.
func (l *Log) countSyncLocked(position int64, took time.Duration) {
	l.mu.syncs++
	l.mu.syncTime += took
	l.mu.lastSync = took
	l.mu.slowestSync = max(l.mu.slowestSync, took)
	if l.opts.Synced != nil {
		l.opts.Synced(took)
	}
	invariants.Check(position <= l.mu.written, "the log has synced more than it has written")
	l.mu.synced = position
	l.changed.Broadcast()
}

// beginNextLocked makes the prepared segment the current one and writes its first record, unsynced.
func (l *Log) beginNextLocked(start uint32) error {
	b := beginInfo{start: start, policy: l.mu.recorded, forgot: l.mu.forgot, cache: l.cache}
	if n := len(l.mu.segments); n > 0 {
		b.prevIncarnation, b.prevEnd = l.mu.segments[n-1].incarnation, l.mu.segments[n-1].end
	}
	s := l.mu.next
	s.base = l.mu.written - segmentHeaderSize
	s.end = segmentHeaderSize
	l.mu.segments = append(l.mu.segments, s)
	l.mu.next = nil
	l.hurry.Store(false)
	if err := l.writeLocked(appendBeginRecord(nil, &b)); err != nil {
		if l.mu.failed == nil { // no disk space for the begin record, which must come first; the next append retries
			l.mu.segments, l.mu.next = l.mu.segments[:len(l.mu.segments)-1], s
		}
		return err
	}
	l.mu.contentEnd = l.mu.written
	l.work.Signal()
	return nil
}

// awaitSyncLocked waits until the log is on stable storage up to position. The first caller syncs all writes so far,
// with the lock released; writes that arrive during that sync share the next one.
func (l *Log) awaitSyncLocked(position int64) error {
	for l.mu.synced < position {
		if l.mu.failed != nil {
			return l.mu.failed
		}
		if l.mu.syncing {
			l.changed.Wait()
			continue
		}
		l.mu.syncing = true
		if l.opts.BeforeSync != nil {
			l.mu.Unlock()
			l.opts.BeforeSync()
			l.mu.Lock()
		}
		target, s := l.mu.written, l.currentLocked()
		l.mu.Unlock()
		began := l.opts.Now()
		err := s.file.SyncData()
		took := l.opts.Now().Sub(began)
		l.mu.Lock()
		l.mu.syncing = false
		if l.mu.failed != nil { // the sync of segment.erase may have received the error that concerns these records
			l.changed.Broadcast()
			return l.mu.failed
		}
		if err != nil {
			if err = l.retrySyncLocked(s, err); err != nil {
				l.changed.Broadcast()
				return l.failLocked(fmt.Errorf("syncing %s: %w", s.path, err))
			}
			target = l.mu.written
		}
		l.countSyncLocked(target, took)
	}
	return nil
}

// failLocked marks the log as permanently failed and returns its error. On the first failure it calls Options.Fatal,
// with the lock released.
func (l *Log) failLocked(err error) error {
	if l.mu.failed != nil {
		return l.mu.failed
	}
	l.mu.failed = fmt.Errorf("%w: %w", ErrDead, err)
	failed := l.mu.failed
	l.markExpectedEndLocked()
	l.hurry.Store(true)
	l.changed.Broadcast()
	l.work.Signal()
	l.mu.Unlock()
	defer l.mu.Lock()
	l.fatal(failed)
	return failed
}

// Sync waits until all records appended so far are on stable storage, regardless of the policy.
func (l *Log) Sync() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.failed != nil {
		return l.mu.failed
	}
	return l.awaitSyncLocked(l.mu.written)
}

// release subtracts removed entries from their segments' live counts, and wakes the keeper if the first segment can
// be retired.
func (l *Log) release(out []freedEntries) {
	if len(out) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range out {
		f.segment.live -= f.count
		invariants.Check(f.segment.live >= 0, "a segment has lost more entries than it had")
	}
	if first := l.mu.segments[0]; first.live == 0 && first != l.currentLocked() {
		l.mu.retire = true
		l.work.Signal()
	}
}
