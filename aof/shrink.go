package aof

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/errors/oserror"
)

// SetSegmentSize sets the size of the segments that are prepared from now on. The size is clamped to the range that
// Options.SegmentSize allows. Existing files keep their size until they are retired, or until Shrink replaces them.
func (l *Log) SetSegmentSize(size int64) {
	l.segmentSize.Store(min(max(size-size%alignment, minSegmentSize), maxSegmentSize))
}

// SetSpares makes the log keep up to n retired files for reuse, if that is more than the default. A new file may be filled with zeros first, so
// a log whose checkpoints retire more files than it keeps can write everything twice.
func (l *Log) SetSpares(n int) { l.wantSpares.Store(int64(n)) }

// Shrink frees the disk space that the log holds for future entries: it continues in a small segment, and keeps no spare files
// until that segment is full. A segment is still prepared ahead, so the log is then as small as a new one, plus the segments with live
// entries. To free those too, cut the shards' logs after Shrink returns: that carries their last entries into the small segment.
func (l *Log) Shrink() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.shrink = true
	l.work.Signal()
	for (l.mu.shrink || l.mu.shrinking) && l.mu.failed == nil && !l.mu.closing {
		l.changed.Wait()
	}
}

// WaitRetired returns when the segments that had no live entries at the time of the call are retired, or cannot be.
func (l *Log) WaitRetired() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for started := l.mu.retirements; (l.mu.retire || l.mu.retiring) && l.mu.retirements < started+2 && l.mu.failed == nil && !l.mu.closing; {
		l.changed.Wait()
	}
}

// shrinkLocked is the keeper's part of Shrink. It releases the lock during I/O. If a step fails, the log stays larger than intended.
func (l *Log) shrinkLocked() {
	l.mu.shrink, l.mu.shrinking = false, true
	defer func() { l.mu.shrinking = false }()
	size := l.segmentSize.Load()
	small := min(firstFill, size)
	turn := l.currentLocked().onDisk() > small
	l.mu.lean, l.mu.shrunkAt = true, l.mu.written
	if l.mu.erase {
		if err := l.eraseLocked(small); err != nil {
			l.opts.Logger.Warn("cannot continue the log in a new file", "dir", l.opts.Dir, "error", err)
		}
		return
	}
	err := l.removeSparesLocked(0)
	if next := l.mu.next; err == nil && next != nil && (turn || next.size > size) {
		err = l.withdrawNextLocked()
	}
	if err == nil && turn {
		err = l.turnToNewLocked(small)
	}
	if err = errors.Join(err, l.removeSparesLocked(size)); err != nil {
		l.opts.Logger.Warn("cannot shrink the log", "dir", l.opts.Dir, "error", err)
	}
}

// withdrawNextLocked turns the prepared segment back into a spare file, so that another file can get its number. There is no other spare.
func (l *Log) withdrawNextLocked() error {
	s := l.mu.next
	l.mu.next = nil
	sp := spare{name: spareName(0), file: s.file, size: s.size} // new files are named after their segments, which start at 1
	l.mu.Unlock()
	if err := l.opts.FS.Rename(s.path, l.opts.FS.PathJoin(l.opts.Dir, sp.name)); oserror.IsNotExist(err) {
		defer l.mu.Lock()
		return s.file.Close()
	} else if err != nil {
		l.mu.Lock()
		l.mu.next = s
		return fmt.Errorf("renaming %s: %w", s.path, err)
	}
	err := l.dir.Sync() // the file must have lost its name before it gets another header
	l.mu.Lock()
	l.mu.spares = append(l.mu.spares, sp)
	if err != nil {
		return l.failLocked(fmt.Errorf("syncing the log directory: %w", err))
	}
	return nil
}

// turnToNewLocked rotates the log to a new file of the given size. l.mu.next must be nil.
func (l *Log) turnToNewLocked(size int64) error {
	seq := l.currentLocked().seq + 1
	if err := l.prepareFromLocked(seq, spare{name: spareName(seq)}, size); err != nil {
		return err
	}
	l.changed.Broadcast()
	for l.mu.syncing && l.mu.failed == nil {
		l.changed.Wait()
	}
	if l.mu.next == nil || l.mu.failed != nil { // the log has failed, or an append has already rotated to the new segment
		return nil
	}
	return l.rotateLocked()
}

// removeSparesLocked removes the spare files that are larger than maxSize.
func (l *Log) removeSparesLocked(maxSize int64) (err error) {
	var kept, removed []spare
	for _, sp := range l.mu.spares {
		if sp.size <= maxSize {
			kept = append(kept, sp)
		} else {
			removed = append(removed, sp)
		}
	}
	l.mu.spares = kept
	l.mu.Unlock()
	defer l.mu.Lock()
	for _, sp := range removed {
		err = errors.Join(err, sp.file.Close(), l.opts.FS.Remove(l.opts.FS.PathJoin(l.opts.Dir, sp.name)))
	}
	return err
}
