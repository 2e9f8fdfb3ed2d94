package store

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
)

// collect copies the live records of the victims to new value files, and replaces the victims with those in one ingestion. It returns
// the bytes that this frees: none if it was interrupted or has found a damaged file. The caller holds the commit lock, so no key
// changes between the check that its record is live and the ingestion of its new pointer. Victims that need another dictionary than
// most are left for a later pass.
func (s *Store) collect(ctx context.Context, victims []*valueFile) (freed int64, err error) {
	s.collector.overtake(victims)
	return s.collectWith(ctx, victims, s.runPass)
}

// collectWith runs a pass, and handles a full disk, an interruption and damage.
func (s *Store) collectWith(ctx context.Context, victims []*valueFile, run func(context.Context, []*valueFile) (int64, error)) (freed int64, err error) {
	freed, err = run(ctx, victims)
	if isNoSpace(err) && len(victims) > 1 { // the best victim alone needs the least room
		freed, err = run(ctx, victims[:1])
	}
	if errors.Is(err, errCollectionInterrupted) {
		return 0, nil
	}
	if damage, ok := errors.AsType[*victimDamage](err); ok {
		damage.file.damaged.Store(true)
		s.reportDamage(damage.file, damage.error)
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return freed, s.removeObsolete()
}

// victimDamage is the error of a pass that found one of its value files damaged.
type victimDamage struct {
	error
	file *valueFile
}

// asVictimDamage wraps err in a victimDamage if it reports corruption.
func asVictimDamage(err error, f *valueFile) error {
	if errors.Is(err, ErrCorrupt) {
		return &victimDamage{err, f}
	}
	return err
}

// pass is one run of collect.
type pass struct {
	change
	ctx        context.Context
	interrupts int64 // the collector's count when the pass began
	batch      recordBatch
	buffers    readBuffers

	// set if the pass runs without the commit lock
	watch *passWatch
	moves *moveLog
}

func (s *Store) newPass(ctx context.Context) (*pass, error) {
	interrupts := s.collector.interrupts.Load()
	if err := cmp.Or(s.usable(), s.refuseIfShut()); err != nil {
		return nil, err
	}
	dir := s.options.FS.PathJoin(s.options.Dir, collectFolder)
	if err := s.fs.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("store: %w", err)
	}
	p := &pass{change: s.newChange(dir), ctx: ctx, interrupts: interrupts}
	p.values.yield = s.yieldInCollection
	return p, nil
}

func (s *Store) runPass(ctx context.Context, victims []*valueFile) (freed int64, err error) {
	p, err := s.newPass(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.discard()) }()
	victims = p.chooseDictionary(victims)
	if err := s.copyLiveRecords(p, victims); err != nil {
		return 0, err
	}
	if err := p.finishValues(); err != nil {
		return 0, err
	}
	return p.commit(victims)
}

// commit replaces the victims with the pass's finished value files. The caller holds the commit lock.
func (p *pass) commit(victims []*valueFile) (freed int64, err error) {
	s := p.store
	kept := slices.DeleteFunc(slices.Clone(s.values.current.Load().files), func(f *valueFile) bool { return slices.Contains(victims, f) })
	m, _ := s.Meta()
	if err := p.finishTables(m, kept); err != nil {
		return 0, err
	}
	copied, copies := p.values.written, fileNumbers(p.values.files)
	if err := p.apply(kept, s.ingest); err != nil {
		return 0, err
	}
	s.noteMovedFiles(fileNumbers(victims), copies)
	s.collector.passes.Add(1)
	s.collector.copiedBytes.Add(copied)
	freed = totalSize(victims) - copied
	s.collector.debt.pay(freed)
	return freed, nil
}

func (p *pass) checkInterrupted() error {
	if p.store.collector.interrupts.Load() != p.interrupts || p.watch != nil && p.watch.overtaken.Load() {
		return errCollectionInterrupted
	}
	return p.ctx.Err()
}

// copyLiveRecords merges the victims in the order of their keys, so that lookups, new pointers and new records are all sequential.
func (s *Store) copyLiveRecords(p *pass, victims []*valueFile) (err error) {
	if len(victims) == 1 && victims[0].damaged.Load() {
		return p.copyFromDamaged(victims[0])
	}
	defer s.recovered("collect garbage", &err)
	readers := make([]reader, lookupReaders(victims, s.values.current.Load().bytes))
	for i := range readers {
		if len(readers) == 1 { // the keys are so dense that each block is read anyway
			readers[i], err = s.newSweepReader(nil, All(), sweepOptions{})
		} else {
			readers[i], err = s.newLookupReader(nil)
		}
		if err != nil {
			return err
		}
		defer readers[i].close(&err)
	}
	var scanners scannerHeap
	for _, f := range victims {
		scanner := &valueScanner{store: s, file: f}
		if err := scanner.next(); err != nil {
			return err
		}
		scanners = append(scanners, scanner)
	}
	heap.Init(&scanners)
	for n := 0; len(scanners) > 0; n++ {
		if n%lookupsPerYield == 0 {
			s.yieldInCollection(0)
		}
		scanner := scanners[0]
		if err := p.consumeRecord(readers, scanner); err != nil {
			return err
		}
		if scanner.atEnd() {
			heap.Pop(&scanners)
			continue
		}
		if err := scanner.next(); err != nil {
			return err
		}
		heap.Fix(&scanners, 0)
	}
	return p.copyBatch(readers)
}

// consumeRecord adds the scanner's record to the batch or, if the record is large, copies it at once.
func (p *pass) consumeRecord(readers []reader, scanner *valueScanner) error {
	if err := p.checkInterrupted(); err != nil {
		return err
	}
	if scanner.buffered() && !p.batch.add(scanner) {
		return nil
	}
	if err := p.copyBatch(readers); err != nil || scanner.buffered() {
		return err
	}
	return p.copyIfLive(readers[0], scanner)
}

// copyIfLive streams the scanner's record, unless that needs another encoding.
// The checksum of a dead record is verified too: a damaged key makes a live one look dead.
func (p *pass) copyIfLive(r reader, scanner *valueScanner) error {
	stored := scanner.key()
	old, live, err := r.pointsTo(stored, scanner.file, scanner.offset)
	if err != nil {
		return err
	}
	if !live {
		return scanner.copyRecord(func([]byte) error { return nil })
	}
	at := location{old, scanner.file}
	uses, unchanged, err := p.values.prepareCopy(stored, at, scanner.header.codec)
	var raw []byte
	switch {
	case err != nil:
	case unchanged:
		raw = p.values.appendRecord(stored, old)
		err = scanner.copyRecord(p.values.write)
	default:
		raw, err = p.encodeStreamed(scanner, at, uses)
	}
	if err != nil {
		return err
	}
	return p.noteMove(stored, old, raw)
}

// encodeStreamed reads the scanner's whole record, and encodes its value again. That has about maxCompressedValue bytes at most.
func (p *pass) encodeStreamed(scanner *valueScanner, at location, uses valueUses) (raw []byte, err error) {
	b := &p.buffers
	b.record = resize(b.record, scanner.header.recordSize())[:0]
	if err := scanner.copyRecord(func(part []byte) error {
		b.record = append(b.record, part...)
		return nil
	}); err != nil {
		return nil, err
	}
	value, err := p.store.decodeRecord(at, b.record, scanner.key(), b)
	if err != nil {
		return nil, asVictimDamage(err, at.valueFile)
	}
	return p.values.encodeRecord(scanner.key(), value, at.effectiveStamp(), uses)
}

// noteMove records that a key's record has been copied. raw is the new pointer.
func (p *pass) noteMove(stored []byte, old pointer, raw []byte) error {
	p.store.locations.noteMove(decodePosition(stored), old, raw)
	if p.moves != nil {
		return p.moves.add(stored, raw)
	}
	return p.tables.set(stored, raw)
}

// valueScanner reads the records of a value file in order. It holds a record's key, but never a large value.
type valueScanner struct {
	store  *Store
	file   *valueFile
	source io.ReaderAt // if set, it replaces the store's handles, and records are only verified, not decoded

	offset  uint64 // of the current record
	header  recordHeader
	start   []byte // the current record up to its payload, or all of it if it is buffered
	stored  []byte // its key, in start or decoded
	payload []byte // likewise, if it is buffered
	decoded readBuffers

	buffer   []byte
	unread   []byte // the end of buffer
	position uint64 // the file offset of unread
}

func (sc *valueScanner) key() []byte { return sc.stored }

// buffered reports whether next has read and verified the whole record.
func (sc *valueScanner) buffered() bool {
	return sc.source == nil && sc.header.recordSize() <= maxBufferedRecord
}

func (sc *valueScanner) atEnd() bool { return sc.position == sc.file.dataSize }

// next reads the header and the key of the next record. The previous one was buffered, or has been consumed by copyRecord.
func (sc *valueScanner) next() (err error) {
	sc.offset = sc.position
	left := sc.file.dataSize - sc.position
	if uint64(len(sc.unread)) < min(maxRecordHeaderSize, left) {
		if err := sc.refill(); err != nil {
			return err
		}
	}
	if sc.header, err = decodeRecordHeader(sc.unread, left); err != nil {
		return sc.corrupt(err)
	}
	size := sc.header.payloadOffset()
	if sc.buffered() {
		size = sc.header.recordSize()
	}
	sc.start = sc.start[:0]
	if err := sc.read(size, func(part []byte) error {
		sc.start = append(sc.start, part...)
		return nil
	}); err != nil {
		return err
	}
	if !sc.buffered() {
		sc.stored = sc.start[sc.header.size:]
		return nil
	}
	sc.stored, sc.payload, _, err = sc.store.openRecord(sc.file, sc.offset, sc.start, &sc.decoded)
	return asVictimDamage(err, sc.file)
}

// copyRecord passes the bytes of the current record to write, in parts, and then verifies its checksum.
func (sc *valueScanner) copyRecord(write func(part []byte) error) error {
	if err := write(sc.start); err != nil || sc.buffered() {
		return err
	}
	checksum := crc32.Checksum(sc.start[checksumSize:], castagnoli)
	if err := sc.read(sc.header.payloadSize, func(part []byte) error {
		checksum = crc32.Update(checksum, castagnoli, part)
		return write(part)
	}); err != nil {
		return err
	}
	if checksum != sc.header.checksum {
		return sc.corrupt(errChecksum)
	}
	return nil
}

// read passes the next size bytes of the file to fn, in parts.
func (sc *valueScanner) read(size uint64, fn func(part []byte) error) error {
	for size > 0 {
		if len(sc.unread) == 0 {
			if err := sc.refill(); err != nil {
				return err
			}
		}
		n := min(size, uint64(len(sc.unread)))
		if err := fn(sc.unread[:n]); err != nil {
			return err
		}
		sc.unread, sc.position, size = sc.unread[n:], sc.position+n, size-n
	}
	return nil
}

func (sc *valueScanner) refill() error {
	sc.buffer = resize(sc.buffer, min(valueBufferSize, sc.file.dataSize-sc.position))
	sc.unread = sc.buffer
	if sc.source != nil {
		if _, err := sc.source.ReadAt(sc.buffer, int64(sc.position)); err != nil {
			return sc.corrupt(err)
		}
		return nil
	}
	sc.store.yieldInCollection(0)
	return asVictimDamage(sc.store.readAt(sc.file, sc.buffer, sc.position), sc.file)
}

func (sc *valueScanner) corrupt(cause error) error {
	return &victimDamage{sc.file.corrupt(sc.offset, cause), sc.file}
}

// scannerHeap has the scanner with the smallest key first. It implements heap.Interface.
type scannerHeap []*valueScanner

func (h scannerHeap) Len() int           { return len(h) }
func (h scannerHeap) Less(i, j int) bool { return bytes.Compare(h[i].key(), h[j].key()) < 0 }
func (h scannerHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *scannerHeap) Push(x any)        { *h = append(*h, x.(*valueScanner)) }

func (h *scannerHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
