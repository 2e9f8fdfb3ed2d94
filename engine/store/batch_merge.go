package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/larder-db/larder/internal/sys/aio"
)

// The nodes of a collection are adjacent in the tables, and so are the values that one checkpoint has written for them. A
// batch of nodes therefore reads each block once, and neighboring blocks or records with one request. Keys are scattered
// by their hashes, so a batch of keys does not pay for the sorting.

// maxMergedGap is the number of unneeded bytes that may lie between two merged reads. A network disk transfers them in a
// tenth of the time of a request.
const maxMergedGap = 16 << 10

// mergesReads reports whether the request may have neighboring reads.
func (r *batchRequest) mergesReads() bool {
	return len(r.lookups) > 1 && r.lookups[len(r.lookups)-1].Position.Namespace&Nodes != 0
}

// sortReads orders reads by file and offset.
func sortReads(reads []fileRead) {
	slices.SortFunc(reads, func(a, b fileRead) int {
		if a.at.valueFile != b.at.valueFile {
			return strings.Compare(a.at.valueFile.path, b.at.valueFile.path)
		}
		return cmp.Compare(a.at.offset, b.at.offset)
	})
}

// mergeFirst returns the number of the first reads that one request can serve, and the size of that request. It begins at
// the offset of the first read.
func mergeFirst(reads []fileRead) (n int, size uint64) {
	first := reads[0].at
	for n, size = 1, first.recordSize; n < len(reads); n++ {
		at := &reads[n].at
		end := at.offset + at.recordSize - first.offset
		if at.valueFile != first.valueFile || at.offset < first.offset || at.offset > first.offset+size+maxMergedGap || end > aio.MaxReadSize {
			break
		}
		size = max(size, end)
	}
	return n, size
}

// startDeferred starts the buffered reads that have been collected for merging.
func (b *batch) startDeferred() error {
	reads := b.reads.deferred
	b.reads.deferred, b.reads.spare = b.reads.spare, nil // a read may defer another one
	defer func() {
		clear(reads)
		b.reads.spare = reads[:0]
	}()
	sortReads(reads)
	for rest := reads; len(rest) > 0; {
		n, size := mergeFirst(rest)
		if at := rest[0].at; n > 1 {
			if h, err := b.store.openHandle(at.valueFile); err == nil {
				_ = h.file.Prefetch(int64(at.offset), int64(size)) // only a hint: the reads report errors
				h.release()
			}
		}
		b.counts.Reads -= int64(n - 1)
		rest = rest[n:]
	}
	for _, r := range reads {
		if err := b.startBuffered(r); err != nil {
			return err
		}
	}
	return nil
}
