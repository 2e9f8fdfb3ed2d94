package aof

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// rewriteTail makes the records of the log's last segment durable, because Raft will assume that they are.
//
// A sync alone is not enough. After a failed sync Linux marks the unwritten pages clean, so the next process reads records
// from the page cache that no sync would ever write. Everything after the highest sync watermark is therefore written again.
// That includes the record of a clean shutdown, whose own sync may have failed.
func (l *Log) rewriteTail(ld *loadedLog) error {
	tail := ld.segments[len(ld.segments)-1]
	sc, err := newScanner(tail)
	if err != nil {
		return err
	}
	from := min(max(ld.watermark, segmentHeaderSize), tail.end)
	err = sc.rewrite(from)
	for IsNoSpace(err) && l.opts.NoRoom() { // a copy-on-write file system needs space for this
		err = sc.rewrite(from)
	}
	if err != nil {
		return fmt.Errorf("rewriting the end of %s: %w", tail.path, err)
	}
	// The kernel may have dropped a page since the log was loaded.
	sc.buf = sc.buf[:0]
	end, err := sc.tailFrom(from, func(int64, *record) error { return nil })
	if err == nil && end != tail.end {
		err = errors.New("unsynced records have disappeared while the log was opened: check the disk, and start the server again")
	}
	return err
}

// rewrite reads the pages from offset from to the end of the segment's records, writes them back, and syncs the file.
func (sc *scanner) rewrite(from int64) error {
	s := sc.segment
	end := min((s.end+pageSize-1)&^(pageSize-1), sc.size)
	for at := from &^ (pageSize - 1); at < end; {
		b, _, err := sc.view(at, min(windowSize-at%windowSize, end-at))
		if err != nil {
			return err
		}
		uncached.Drop(s.file, at, int64(len(b))) // the file system must also forget that it has written these blocks
		if _, err := s.file.WriteAt(b, at); err != nil {
			return err
		}
		at += int64(len(b))
	}
	return s.file.Sync()
}

// isSparse reports whether a file occupies less space than its size, as after a copy that turns zeros into holes. Appends to
// such a file can find the disk full, so it must not be reused as a segment.
func isSparse(info fs.FileInfo) bool {
	s, ok := info.Sys().(*syscall.Stat_t)
	return ok && s.Blocks*512 < info.Size()
}
