package aof

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// maxSpares is the number of files kept for reuse in addition to the prepared segment, unless SetSpares raises
	// it.
	maxSpares = 2
	// firstFill is the number of bytes of a new segment that are preallocated even if an append is waiting. It is
	// also the size of the first segment after Open.
	firstFill = 1 << 20
	// minFill is the size in bytes of a segment created in the space that Options.NoRoom frees.
	minFill = 16 << 10
	// fillStep is the number of zero bytes written and synced at once. It bounds the I/O that an append's sync may
	// queue behind.
	fillStep = 256 << 10
	// maxPauses is the maximum number of calls to Options.Rest between two fill steps.
	maxPauses = 4
)

var zeros [fillStep]byte

// spare is a file kept for reuse as a segment. Its contents are meaningless.
type spare struct {
	name string
	file vfs.File
	size int64
}

// runKeeper is the keeper goroutine. It retires old segments and prepares the next one until the log is closed or
// fails. Retiring has priority unless an append is waiting for space: it is quick, and a recycled file needs no
// filling.
func (l *Log) runKeeper() {
	l.mu.Lock()
	defer l.mu.Unlock()
	warned := false
	for !l.mu.closing && l.mu.failed == nil {
		switch {
		case l.mu.retire && !(l.hurry.Load() && l.shouldPrepareLocked()):
			l.mu.keeping = true
			l.retireLocked()
		case l.mu.shrink:
			l.mu.keeping = true
			l.shrinkLocked()
		case l.shouldPrepareLocked():
			l.mu.keeping = true
			seq := l.currentLocked().seq + 1
			l.mu.prepareErr = l.prepareLocked(seq, l.nextSizeLocked())
			if l.mu.prepareErr != nil && !l.mu.closing && !warned {
				l.opts.Logger.Warn("cannot preallocate the next log segment; writes will be rejected once the current one is full. "+
					"Free up disk space; retrying every second", "dir", l.opts.Dir, "error", l.mu.prepareErr)
			}
			warned = l.mu.prepareErr != nil
		default:
			l.work.Wait()
			continue
		}
		l.mu.keeping = false
		l.changed.Broadcast()
	}
}

func (l *Log) shouldPrepareLocked() bool { return l.mu.next == nil && l.mu.prepareErr == nil }

// nextSizeLocked returns the size to which the next segment is filled. It grows with the bytes that the log has taken since it was opened
// or shrunk, so that the zeros stay in proportion to them.
func (l *Log) nextSizeLocked() int64 {
	used := l.mu.written - l.mu.shrunkAt
	return min(max(2*used/firstFill*firstFill, firstFill), l.segmentSize.Load())
}

// prepareLocked prepares segment seq, from a spare file if there is one, and stores it in l.mu.next. It releases the
// lock during I/O.
func (l *Log) prepareLocked(seq uint32, size int64) error {
	sp := spare{name: spareName(seq)}
	if n := len(l.mu.spares); n > 0 {
		sp = l.mu.spares[n-1]
		l.mu.spares = l.mu.spares[:n-1]
	}
	return l.prepareFromLocked(seq, sp, size)
}

// prepareFromLocked is like prepareLocked but uses the file sp, which it creates if sp.file is nil.
func (l *Log) prepareFromLocked(seq uint32, sp spare, size int64) error {
	if seq == 0 {
		return errors.New("the log has run out of segment numbers")
	}
	l.mu.Unlock()
	s, named, err := l.prepare(seq, sp, size)
	for IsNoSpace(err) && !named && l.hurry.Load() && l.opts.NoRoom() {
		s, named, err = l.prepare(seq, spare{name: spareName(seq)}, minFill)
	}
	l.mu.Lock()
	if err != nil && named {
		// The directory sync failed. A retry could succeed without making the new name durable.
		return l.failLocked(err)
	}
	if err == nil {
		l.mu.next = s
	}
	return err
}

// prepare turns a spare file into a segment. It fills the file up to size, or less if an append is waiting, then
// writes the header, syncs the file and renames it. On failure, named reports whether the rename has happened.
func (l *Log) prepare(seq uint32, sp spare, size int64) (s *segment, named bool, err error) {
	fs := l.opts.FS
	from := fs.PathJoin(l.opts.Dir, sp.name)
	if sp.file == nil {
		if sp.file, err = fs.OpenReadWrite(from, vfs.WriteCategoryUnspecified); err != nil {
			return nil, false, fmt.Errorf("creating a segment: %w", err)
		}
	}
	s = &segment{
		seq:         seq,
		incarnation: l.opts.Random(),
		path:        fs.PathJoin(l.opts.Dir, segmentName(seq)),
		file:        sp.file,
		end:         segmentHeaderSize,
	}
	err = l.fill(s, sp.size, size)
	if err == nil {
		_, err = s.file.WriteAt(s.encodeHeader(), 0)
	}
	if err == nil {
		err = s.file.Sync()
	}
	if err == nil {
		err = fs.Rename(from, s.path)
	}
	if err != nil {
		// If the spare file cannot be removed here, the next Open cleans it up.
		return nil, false, fmt.Errorf("preparing segment %s: %w", s.path, errors.Join(err, s.file.Close(), fs.Remove(from)))
	}
	if err := l.dir.Sync(); err != nil {
		return nil, true, fmt.Errorf("syncing the log directory for segment %s: %w", s.path, errors.Join(err, s.file.Close()))
	}
	return s, false, nil
}

// fill extends the segment's file from have to want bytes, with Options.Allocate or else by writing zeros. Zeros are
// written and synced in steps, so that an append's sync never queues behind much I/O. While fill is well ahead of the
// appends it pauses between steps, to leave the disk and the CPUs to them. It stops early if an append is waiting.
func (l *Log) fill(s *segment, have, want int64) error {
	// Syncing space that is allocated but unwritten also writes metadata, which is costly if every append waits for a
	// sync.
	if have < want && l.opts.Allocate != nil && !l.syncsEachAppend.Load() && l.opts.Allocate(s.file, have, want) == nil {
		have = want
	}
	enough := min(firstFill, want)
	for have < want && (have < enough || !l.hurry.Load()) {
		step := min(want-have, fillStep)
		if l.opts.BeforeFill != nil && !l.hurry.Load() {
			l.opts.BeforeFill(int(step))
		}
		if _, err := s.file.WriteAt(zeros[:step], have); err != nil {
			return err
		}
		if err := s.file.SyncData(); err != nil {
			return err
		}
		if have += step; have < want {
			l.throttleFill(have)
		}
	}
	s.size = have
	return nil
}

// throttleFill runs between fill steps, when filled bytes are done. It retires segments if that is pending, and then
// pauses. This keeps the keeper ahead of the appends without using much more disk bandwidth than they do, which
// matters because replicas that may share a disk all fill segments at the same time.
func (l *Log) throttleFill(filled int64) {
	l.mu.Lock()
	if l.mu.retire && !l.mu.closing && l.mu.failed == nil {
		l.retireLocked()
	}
	rests := l.pauseCountLocked(filled)
	if l.mu.shrink || l.mu.shrinking { // a caller of Shrink is waiting
		rests = 0
	}
	l.mu.Unlock()
	for ; rests > 0 && l.opts.Rest != nil && !l.hurry.Load(); rests-- {
		l.opts.Rest()
	}
}

// pauseCountLocked returns the number of pauses to take when filled bytes of the next segment are done. It grows with
// the ratio of filled to the used size of the current segment, and is 0 while that ratio is below 2.
func (l *Log) pauseCountLocked(filled int64) int64 {
	if len(l.mu.segments) == 0 {
		return 0
	}
	return min(filled/(2*l.currentLocked().end), maxPauses)
}

// retireLocked drops the leading segments that have no live entries, after making the log's new start durable (L5).
// It releases the lock during I/O.
func (l *Log) retireLocked() {
	l.mu.retire, l.mu.retiring = false, true
	defer func() {
		l.mu.retiring = false
		l.mu.retirements++
		l.changed.Broadcast()
	}()
	last := len(l.mu.segments) - 1
	k := 0
	for k < last && l.mu.segments[k].live == 0 {
		k++
	}
	if k == 0 {
		return
	}
	start := l.mu.segments[k].seq
	w, err := l.appendLocked(appendControl(nil, record{kind: kindStart, index: uint64(start)}), 0, onlyIfRoom)
	if err != nil {
		return // the log has failed, or the segment is full and the next rotation retries
	}
	// Remove the segments before releasing the lock, so that a segment started concurrently also records the new
	// start.
	dead := slices.Clone(l.mu.segments[:k])
	l.mu.segments = slices.Delete(l.mu.segments, 0, k)
	var errs []error
	if err := l.awaitSyncLocked(w.position); err != nil {
		for _, s := range dead {
			errs = append(errs, s.closeFile())
		}
		l.mu.retireErr = errors.Join(errs...)
		return
	}
	keep := max(0, max(maxSpares, int(l.wantSpares.Load()))-l.countSparesLocked())
	if l.mu.lean || dead[0].seq <= l.mu.erasedThrough {
		keep = 0
	}
	l.mu.Unlock()
	var spares []spare
	for _, s := range dead {
		sp, err := l.recycleOrRemove(s, len(spares) < keep)
		if err != nil {
			errs = append(errs, err)
		} else if sp.file != nil {
			spares = append(spares, sp)
		}
	}
	l.mu.Lock()
	l.mu.spares = append(l.mu.spares, spares...)
	l.mu.segmentsRetired += uint64(k)
	if l.mu.retireErr = errors.Join(errs...); l.mu.retireErr != nil {
		l.opts.Logger.Warn("cannot remove old log segments; retrying at the next start",
			"dir", l.opts.Dir, "error", l.mu.retireErr)
	}
	l.mu.prepareErr = nil // there may be space now
}

// countSparesLocked returns the number of spare files that count against their limit. Those from before the segment size has
// grown count only in part, or they would displace larger files and have to be filled with zeros.
func (l *Log) countSparesLocked() int {
	var bytes int64
	for _, sp := range l.mu.spares {
		bytes += sp.size
	}
	size := l.segmentSize.Load()
	return min(int((bytes+size-1)/size), len(l.mu.spares))
}

// recycleOrRemove waits for the segment's readers, then turns its file into a spare if keep is set and the file is
// not damaged, sparse or oversized. Otherwise it removes the file.
func (l *Log) recycleOrRemove(s *segment, keep bool) (spare, error) {
	s.pin.Lock()
	file := s.file
	s.file = nil
	s.pin.Unlock()
	if file == nil { // it was missing at Open
		return spare{}, nil
	}
	info, err := l.opts.FS.Stat(s.path)
	if oserror.IsNotExist(err) { // damage, which no longer matters
		return spare{}, file.Close()
	}
	size := max(s.size, s.end)
	if keep && !s.damaged && err == nil && !isSparse(info) && size <= 2*l.segmentSize.Load() {
		sp := spare{name: spareName(s.seq), file: file, size: size}
		if err := l.opts.FS.Rename(s.path, l.opts.FS.PathJoin(l.opts.Dir, sp.name)); err != nil {
			return spare{}, errors.Join(fmt.Errorf("recycling %s: %w", s.path, err), file.Close())
		}
		return sp, nil
	}
	if err := errors.Join(file.Close(), l.opts.FS.Remove(s.path)); err != nil {
		return spare{}, fmt.Errorf("removing %s: %w", s.path, err)
	}
	return spare{}, nil
}

// collectSpares is called by Open for the files that hold no log data. It keeps up to maxSpares as spares and removes
// the rest. Segments that were only prepared, or whose begin record is torn, are renamed too, because they must not
// be started under their old incarnation.
func (l *Log) collectSpares(ld *loadedLog) error {
	fs, dir := l.opts.FS, l.opts.Dir
	names := ld.spares
	// Rename unstarted segments in descending order, so that a crash in between leaves no gap in the numbers.
	for _, seq := range slices.Concat(ld.unstarted, ld.dead) {
		name := spareName(seq)
		if err := fs.Rename(fs.PathJoin(dir, segmentName(seq)), fs.PathJoin(dir, name)); err != nil {
			return fmt.Errorf("recycling segment %d: %w", seq, err)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(ld.unstarted) > 0 {
		if err := l.dir.Sync(); err != nil {
			return fmt.Errorf("syncing the log directory: %w", err)
		}
	}
	for _, name := range names {
		path := fs.PathJoin(dir, name)
		info, err := fs.Stat(path)
		if err != nil {
			return fmt.Errorf("getting the size of %s: %w", path, err)
		}
		if len(l.mu.spares) == maxSpares || info.Size() > 2*l.opts.SegmentSize || info.Size() == 0 || isSparse(info) {
			if err := fs.Remove(path); err != nil && !oserror.IsNotExist(err) {
				return fmt.Errorf("removing %s: %w", path, err)
			}
			continue
		}
		file, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return fmt.Errorf("opening %s: %w", path, err)
		}
		l.mu.spares = append(l.mu.spares, spare{name: name, file: file, size: info.Size()})
	}
	return nil
}
