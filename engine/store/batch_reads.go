package store

import (
	"errors"
	"slices"
	"syscall"

	"github.com/larder-db/larder/internal/sys/aio"
	"github.com/larder-db/larder/internal/sys/diskwatch"
)

// The reads of a batch, of table blocks and of value records alike, run concurrently from one goroutine. A completed read
// continues its lookup, which may start a further read. A read takes one of two paths (read_mode.go):
//
//   - Direct reads are collected, and submitted together in rounds.
//   - A buffered read completes at once if it hits the page cache. Otherwise it starts readahead, and is repeated as a
//     blocking read when the batch has nothing else to start.
//
// A direct read that fails or is short is repeated as a buffered read, so errors are reported in one place.

// fileRead is the read that a lookup waits for.
type fileRead struct {
	lookup int
	at     location // for a block, only the file, the offset and recordSize are set
	kind   fileKind
	head   [MaxHeadSize]byte // a copy of at.head, whose memory is reused before the read completes
	cursor blockCursor       // only for a block
}

// batchReads has the incomplete reads of a batch.
type batchReads struct {
	useDirect [fileKinds]bool
	queue     *aio.Queue // nil until the first direct read
	direct    []fileRead // not submitted yet
	buffered  []fileRead // on their way to the page cache
	deferred  []fileRead // buffered reads that have not started, so that they can be merged (batch_merge.go)
	spare     []fileRead // empty; the next buffer of deferred
	hits      [fileKinds]hitCount
}

// startRead starts a read. It may complete the read before it returns.
func (b *batch) startRead(r fileRead) error {
	b.counts.Reads++
	if b.reads.useDirect[r.kind] && r.at.recordSize <= aio.MaxReadSize && b.acquireQueue() {
		b.reads.direct = append(b.reads.direct, r)
		return nil
	}
	if b.mergesReads() {
		b.reads.deferred = append(b.reads.deferred, r)
		return nil
	}
	return b.startBuffered(r)
}

// acquireQueue reports whether the batch has a queue. Without one, all of its reads are buffered.
func (b *batch) acquireQueue() bool {
	if b.reads.queue != nil {
		return true
	}
	err := errFewFiles
	if b.store.values.handles.allowsDirect {
		if b.reads.queue, err = aio.Acquire(); err == nil {
			return true
		}
	}
	if !errors.Is(err, aio.ErrBusy) && !isShortage(err) {
		b.store.disableDirectIO(err)
	}
	clear(b.reads.useDirect[:])
	return false
}

// isShortage reports whether an error is due to a lack of descriptors or memory, which may pass.
func isShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

func (b *batch) startBuffered(r fileRead) error {
	h, err := b.store.openHandle(r.at.valueFile)
	if err != nil {
		return b.completeRead(r, nil, err)
	}
	defer h.release()
	if r.at.recordSize > maxPooledBuffer || h.blocking.Load() {
		return b.readBlocking(r)
	}
	data := b.bufferFor(r)
	complete, supported := readNoWait(h.file, data, int64(r.at.offset))
	if !supported {
		h.blocking.Store(true)
		return b.readBlocking(r)
	}
	count := &b.reads.hits[r.kind]
	if count.reads++; complete {
		count.hits++
		return b.completeRead(r, data, nil)
	}
	_ = h.file.Prefetch(int64(r.at.offset), int64(r.at.recordSize)) // only a hint: the later read reports errors
	b.reads.buffered = append(b.reads.buffered, r)
	return nil
}

func (b *batch) readBlocking(r fileRead) error {
	data := b.bufferFor(r)
	return b.completeRead(r, data, b.store.readAt(r.at.valueFile, data, r.at.offset))
}

// bufferFor returns memory for the bytes of a read. It is valid until the next read of the same kind.
func (b *batch) bufferFor(r fileRead) []byte {
	buffer := &b.buffers.record
	if r.kind == tableKind {
		buffer = &b.blocks.stored
	}
	*buffer = resize(*buffer, r.at.recordSize)
	return *buffer
}

// awaitReads completes all reads, including those that completed reads start.
func (b *batch) awaitReads() error {
	for reads := &b.reads; len(reads.direct)+len(reads.buffered)+len(reads.deferred) > 0; {
		if err := b.startDeferred(); err != nil {
			return err
		}
		for i := 0; i < len(reads.buffered); i++ { // first, so that their successors join the round
			if err := b.readBlocking(reads.buffered[i]); err != nil {
				return err
			}
		}
		reads.buffered = slices.Delete(reads.buffered, 0, len(reads.buffered))
		if len(reads.direct) > 0 {
			if err := b.runRound(); err != nil {
				return err
			}
		}
	}
	return nil
}

// notSubmitted is the index in the queue of a read whose file cannot be opened for direct I/O.
const notSubmitted = -1

// directRequest is one request of a round, which serves the next reads of batchReads.direct.
type directRequest struct {
	index int // in the queue, or notSubmitted
	reads int
}

// runRound completes as many direct reads as the queue holds.
func (b *batch) runRound() error {
	var storage [aio.Depth]directRequest
	if b.mergesReads() {
		sortReads(b.reads.direct)
	}
	round := b.store.options.Disk.Begin(diskwatch.Read, 0)
	q, requests := b.reads.queue, b.submitRound(storage[:0])
	q.Wait()
	round.End()
	defer q.Reset()
	done := 0
	for _, request := range requests {
		data, from := b.directResult(request.index), b.reads.direct[done].at.offset
		for range request.reads {
			var err error
			if r := b.reads.direct[done]; data != nil {
				err = b.completeRead(r, data[r.at.offset-from:][:r.at.recordSize], nil)
			} else {
				err = b.startBuffered(r)
			}
			if done++; err != nil {
				return err
			}
		}
	}
	b.reads.direct = slices.Delete(b.reads.direct, 0, done)
	return nil
}

// submitRound submits the first direct reads, and appends their requests to the given slice.
func (b *batch) submitRound(requests []directRequest) []directRequest {
	s, q, submitted := b.store, b.reads.queue, int64(0)
	var handles [aio.Depth]*handle
	for i, rest := 0, b.reads.direct; i < aio.Depth && len(rest) > 0; i++ {
		at, index := rest[0].at, notSubmitted
		n, size := mergeFirst(rest)
		var err error
		// s.fs would offer the descriptor to restores, which do not align their reads.
		if handles[i], err = s.values.handles.open(s.options.FS, at.valueFile, directAccess); err == nil {
			var ok bool
			if index, ok = q.Add(handles[i].direct, int64(at.offset), int(size)); !ok {
				break
			}
			submitted++
			b.counts.Reads -= int64(n - 1)
		} else if errors.Is(err, errors.ErrUnsupported) {
			s.disableDirectIO(err)
		}
		requests, rest = append(requests, directRequest{index, n}), rest[n:]
	}
	q.Submit()
	for _, h := range handles {
		h.release()
	}
	s.cache.modes.directReads.Add(submitted)
	return requests
}

// directResult returns the bytes of a direct read, or nil if it has failed.
func (b *batch) directResult(index int) []byte {
	if index == notSubmitted {
		return nil
	}
	data, err := b.reads.queue.Result(index)
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EPERM) || errors.Is(err, errors.ErrUnsupported) {
		b.store.disableDirectIO(err)
	}
	return data
}

// closeReads abandons the incomplete reads, and reports the hits in the page cache.
func (b *batch) closeReads() {
	reads := &b.reads
	if reads.queue != nil {
		reads.queue.Release()
	}
	for kind, count := range reads.hits {
		b.store.cache.modes.kinds[kind].observe(count)
	}
	clear(reads.direct)
	clear(reads.buffered)
	clear(reads.deferred)
	*reads = batchReads{direct: reads.direct[:0], buffered: reads.buffered[:0], deferred: reads.deferred[:0], spare: reads.spare}
}
