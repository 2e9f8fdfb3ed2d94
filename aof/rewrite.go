package aof

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// A failed sync cannot simply be repeated. Linux marks the unwritten pages clean, so they stay readable although no sync
// would ever write them. Writing them again is not enough either: while they are cached, ext4 may assume that it has marked
// their preallocated blocks as written, and those then read as zeros after a reboot.

// rewriteStep is the size and the alignment of the parts of a rewrite. It is a multiple of the size of the page cache's
// folios, which can be dropped only as a whole.
const rewriteStep = 4 << 20

// rewriteTail makes the records of the log's last segment durable, because Raft will assume that they are. The previous process
// may have ended with a failed sync, even that of the record of a clean shutdown.
func (l *Log) rewriteTail(ld *loadedLog) error {
	tail := ld.segments[len(ld.segments)-1]
	return l.rewrite(tail, min(max(ld.watermark, segmentHeaderSize), tail.end))
}

// retrySyncLocked makes up for a sync of the current segment that has failed because the disk is full, as happens on thin
// volumes and network file systems, if Options.NoRoom frees space. Any other error is returned unchanged.
func (l *Log) retrySyncLocked(s *segment, failed error) error {
	if !IsNoSpace(failed) || !l.opts.NoRoom() {
		return failed
	}
	marker, marked := l.markExpectedEndLocked() // the process may be killed while only its memory has the records
	if err := l.rewrite(s, max(l.mu.synced-s.base, segmentHeaderSize)); err != nil {
		return fmt.Errorf("%w; %w", failed, err)
	}
	if marked {
		l.removeMarker(marker)
	}
	return nil
}

// rewrite makes a segment's records from offset from on durable, even if earlier syncs of them have failed.
func (l *Log) rewrite(s *segment, from int64) error {
	s.pin.Lock() // a reader would take dropped pages for damage
	defer s.pin.Unlock()
	sc, err := newScanner(s)
	if err != nil {
		return err
	}
	at := from &^ (pageSize - 1)
	end := min((s.end+pageSize-1)&^(pageSize-1), sc.size)
	buf := make([]byte, min(max(end-at, 0), rewriteStep))
	for at < end {
		pages := buf[:min(rewriteStep-at%rewriteStep, end-at)]
		if err := l.rewritePages(s, pages, at); err != nil {
			return fmt.Errorf("rewriting the end of %s: %w", s.path, err)
		}
		at += int64(len(pages))
	}
	return sc.checkComplete(from)
}

// rewritePages reads a part of a segment into pages, writes it back, and verifies that the disk has it.
func (l *Log) rewritePages(s *segment, pages []byte, offset int64) error {
	if err := s.readAt(pages, offset); err != nil {
		return err
	}
	err := s.replacePages(pages, offset)
	for IsNoSpace(err) && l.opts.NoRoom() {
		err = s.replacePages(pages, offset)
	}
	if err != nil {
		return err
	}
	damage, err := uncached.CompareAt(l.opts.FS, s.path, pages, offset, func(int) error { return nil })
	return errors.Join(damage, err)
}

// replacePages drops the rewriteStep that contains offset from the page cache, and then writes and syncs pages.
func (s *segment) replacePages(pages []byte, offset int64) error {
	if err := s.file.SyncData(); err != nil { // dirty pages cannot be dropped
		return err
	}
	uncached.Drop(s.file, offset-offset%rewriteStep, rewriteStep)
	if _, err := s.file.WriteAt(pages, offset); err != nil {
		return err
	}
	return s.file.Sync()
}

// checkComplete returns an error unless the records from offset from on still reach the segment's end. The kernel may drop
// a page whose sync has failed at any time.
func (sc *scanner) checkComplete(from int64) error {
	s := sc.segment
	errComplete := errors.New("the last record has been found") // avoids a search of the rest of the file
	end, err := sc.tailFrom(from, func(offset int64, r *record) error {
		if offset+r.size() == s.end {
			return errComplete
		}
		return nil
	})
	switch {
	case errors.Is(err, errComplete):
		return nil
	case err == nil && end != s.end:
		return fmt.Errorf("unsynced records have disappeared from %s at offset %d: check the disk, and start the server again", s.path, end)
	}
	return err
}

// isSparse reports whether a file occupies less space than its size, as after a copy that turns zeros into holes. Appends to
// such a file can find the disk full, so it must not be reused as a segment.
func isSparse(info fs.FileInfo) bool {
	s, ok := info.Sys().(*syscall.Stat_t)
	return ok && s.Blocks*512 < info.Size()
}
