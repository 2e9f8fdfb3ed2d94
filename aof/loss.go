package aof

import (
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// Unless the policy is Always, the latest acknowledged entries are only in the page cache. This file decides whether Open
// may rely on having found them all. DESIGN.md gives the reasons.

// cacheID identifies the page cache of the log's file system.
type cacheID struct {
	boot  string // "" if it is unknown
	mount uint64 // 0 if it is unknown, as in the logs of releases before 0.12.0
}

// continues reports whether c is the page cache that an earlier process has recorded.
func (c cacheID) continues(recorded cacheID) bool {
	sameBoot := c.boot != "" && c.boot == recorded.boot
	sameMount := recorded.mount == 0 || c.mount == recorded.mount
	return sameBoot && sameMount
}

// mountID returns the fsutil.MountID of a directory. A simulated file system provides its own.
func mountID(fs vfs.FS, dir vfs.File) uint64 {
	for ; fs != nil; fs = fs.Unwrap() {
		if simulated, ok := fs.(interface{ MountID() uint64 }); ok {
			return simulated.MountID()
		}
	}
	if dir.Fd() == vfs.InvalidFd {
		return 0
	}
	return fsutil.MountID(dir.Fd())
}

// endMarker is an empty file whose name says how far the acknowledged records reached when the disk failed. The kernel
// may drop the pages that it could not write. The file need not be durable, because a new mount counts as a loss anyway.
type endMarker struct {
	seq uint32
	end int64
}

const endMarkerFormat = "expected-end-%d-%d"

func (m endMarker) name() string { return fmt.Sprintf(endMarkerFormat, m.seq, m.end) }

// parseEndMarker reverses endMarker.name.
func parseEndMarker(name string) (m endMarker, ok bool) {
	_, err := fmt.Sscanf(name, endMarkerFormat, &m.seq, &m.end)
	return m, err == nil && m.name() == name
}

// createMarker creates a marker's file, if the failing disk allows that.
func (l *Log) createMarker(m endMarker) {
	if f, err := l.opts.FS.Create(l.opts.FS.PathJoin(l.opts.Dir, m.name()), vfs.WriteCategoryUnspecified); err == nil {
		_ = f.Close() // it is empty
	}
}

// removeMarker removes a marker's file. One that remains has no effect once the log has passed its end.
func (l *Log) removeMarker(m endMarker) {
	_ = l.opts.FS.Remove(l.opts.FS.PathJoin(l.opts.Dir, m.name()))
}

// markExpectedEndLocked creates a marker if acknowledged records are unsynced, and reports whether they are.
func (l *Log) markExpectedEndLocked() (m endMarker, marked bool) {
	if l.mu.acknowledgedEarly <= l.mu.synced {
		return m, false
	}
	s := l.currentLocked()
	m = endMarker{s.seq, l.mu.acknowledgedEarly - s.base}
	l.createMarker(m)
	return m, true
}

// checkWriteback syncs what the previous process has left in the page cache. That also reports a writeback that has failed
// since its exit, after which the end of its records is unknown.
func (l *Log) checkWriteback(ld *loadedLog) {
	if !ld.reliesOnCache() {
		return
	}
	tail := ld.segments[len(ld.segments)-1]
	if err := tail.file.SyncData(); err != nil {
		l.opts.Logger.Error("the end of the log has not reached the disk; writing it again", "file", tail.path, "error", err)
		m := endMarker{tail.seq, math.MaxInt64}
		l.createMarker(m)
		ld.markers = append(ld.markers, m)
	}
}

// reliesOnCache reports whether the previous process may have left acknowledged entries unsynced.
func (ld *loadedLog) reliesOnCache() bool {
	return len(ld.segments) > 0 && ld.last.policy != Always && !ld.closed
}

// endsBefore reports whether the log lacks records that a marker expects.
func (ld *loadedLog) endsBefore(m endMarker) bool {
	tail := ld.segments[len(ld.segments)-1]
	return tail.seq < m.seq || tail.seq == m.seq && tail.end < m.end
}

// mayHaveForgotten reports whether the log may have lost acknowledged entries, now or at an earlier Open.
func (ld *loadedLog) mayHaveForgotten(cache cacheID) bool {
	if ld.last.forgot {
		return true
	}
	if !ld.reliesOnCache() {
		return false
	}
	return !cache.continues(ld.last.cache) || slices.ContainsFunc(ld.markers, ld.endsBefore)
}
