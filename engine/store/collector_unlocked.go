package store

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A large pass copies its records without the commit lock, and writes the new pointers to a temporary file. Checkpoints that commit
// concurrently tell it which keys they have changed. The pass then takes the lock, looks up only those keys again, and ingests the
// pointers of the keys that still point into its victims.

const (
	watchBitsPerRecord = 64
	maxWatchBits       = 1 << 25
	maxWatchedRanges   = 1 << 16
	movesFileName      = "moves"
)

// minUnlockedPass returns the size of victims from which a pass runs without the commit lock.
func (s *Store) minUnlockedPass() int64 { return s.options.ValueFileSize / 2 }

// changedKeys describes the keys that a checkpoint changes. The zero value stands for all keys.
type changedKeys struct {
	tracked      bool
	fingerprints []uint32
	dropped      []Range
}

func positionFingerprint(p Position) uint32 {
	x := (p.Hash ^ (uint64(p.Namespace)<<16|uint64(p.Slot))*0xd6e8feb86659fd93) * 0x9e3779b97f4a7c15
	return uint32(x >> 32)
}

func (c *changedKeys) add(p Position) {
	if c.tracked {
		c.fingerprints = append(c.fingerprints, positionFingerprint(p))
	}
}

// passWatch accumulates the changes that are committed during an unlocked pass. The commit lock guards the fields that are not atomic.
type passWatch struct {
	victims   []*valueFile
	bits      []uint64 // a filter of fingerprints
	dropped   drops
	all       bool        // any key may have changed
	committed atomic.Bool // there has been a checkpoint
	overtaken atomic.Bool // another pass has begun to collect one of the victims
}

func newPassWatch(victims []*valueFile) *passWatch {
	records := uint64(1)
	for _, f := range victims {
		records += f.records
	}
	return &passWatch{victims: victims, bits: make([]uint64, min(watchBitsPerRecord*records, maxWatchBits)/64)}
}

func (w *passWatch) bit(fingerprint uint32) (word *uint64, mask uint64) {
	i := uint64(fingerprint) * uint64(64*len(w.bits)) >> 32
	return &w.bits[i/64], 1 << (i % 64)
}

// mayHaveChanged reports whether a stored key may have been written or deleted since the pass began.
func (w *passWatch) mayHaveChanged(stored []byte) bool {
	word, mask := w.bit(positionFingerprint(decodePosition(stored)))
	i, atStart := slices.BinarySearchFunc(w.dropped.ranges, stored, func(r Range, key []byte) int { return bytes.Compare(r.from, key) })
	return w.all || *word&mask != 0 || atStart || i > 0 && bytes.Compare(stored, w.dropped.ranges[i-1].to) < 0
}

// noteCommit records a checkpoint's changes for the unlocked pass. The caller holds the commit lock.
func (c *collector) noteCommit(changes *changedKeys) {
	w := c.watch.Load()
	if w == nil {
		return
	}
	w.committed.Store(true)
	if w.all = w.all || !changes.tracked || len(w.dropped.ranges)+len(changes.dropped) > maxWatchedRanges; w.all {
		return
	}
	for _, fingerprint := range changes.fingerprints {
		word, mask := w.bit(fingerprint)
		*word |= mask
	}
	w.dropped.ranges = append(w.dropped.ranges, changes.dropped...)
	w.dropped.merge()
}

// overtake ends the unlocked pass, if there is one and it has one of the victims.
func (c *collector) overtake(victims []*valueFile) {
	if w := c.watch.Load(); w != nil && slices.ContainsFunc(victims, func(f *valueFile) bool { return slices.Contains(w.victims, f) }) {
		w.overtaken.Store(true)
	}
}

// lockPasses takes collector.passLock, which comes before the commit lock.
func (s *Store) lockPasses(ctx context.Context) error {
	select {
	case s.collector.passLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *Store) unlockPasses() { <-s.collector.passLock }

// collectBest runs one pass if the value files have more than the given share of garbage, and returns the bytes that it has freed. A
// large pass holds the commit lock only at its end.
func (s *Store) collectBest(ctx context.Context, target float64) (freed int64, err error) {
	if err := s.lockPasses(ctx); err != nil {
		return 0, err
	}
	defer s.unlockPasses()
	victims := s.pickVictims(target, math.MaxUint64)
	if totalSize(victims) >= s.minUnlockedPass() {
		return s.collectWith(ctx, victims, s.runUnlockedPass)
	}
	if err := s.lockCommits(ctx, false); err != nil {
		return 0, err
	}
	defer s.unlockCommits()
	if victims = s.pickVictims(target, math.MaxUint64); len(victims) == 0 {
		return 0, nil
	}
	return s.collect(ctx, victims)
}

func (set *fileSet) containsAll(files []*valueFile) bool {
	return !slices.ContainsFunc(files, func(f *valueFile) bool { return set.find(f.number) != f })
}

// runUnlockedPass is runPass for a caller that holds collector.passLock instead of the commit lock.
func (s *Store) runUnlockedPass(ctx context.Context, victims []*valueFile) (freed int64, err error) {
	p, err := s.newPass(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.discard()) }()
	victims = p.chooseDictionary(victims)
	if err := s.lockCommits(ctx, false); err != nil { // no commit is half done when the watch begins
		return 0, err
	}
	files := s.values.acquire()
	defer files.release()
	p.watch = newPassWatch(victims)
	s.collector.watch.Store(p.watch)
	defer s.collector.watch.Store(nil)
	s.unlockCommits()
	if !files.containsAll(victims) {
		return 0, errCollectionInterrupted
	}
	if p.moves, err = createMoveLog(s.options.FS, s.options.FS.PathJoin(p.tables.dir, movesFileName)); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.moves.remove()) }()
	if err := s.copyLiveRecords(p, victims); err != nil {
		return 0, err
	}
	if err := p.finishValues(); err != nil {
		return 0, err
	}
	if err := s.lockCommits(ctx, true); err != nil {
		return 0, err
	}
	defer s.unlockCommits()
	defer func() { err = errors.Join(err, p.tables.discard()) }() // the next pass uses the same names
	if err := cmp.Or(s.refuseIfShut(), p.checkInterrupted()); err != nil {
		return 0, err
	}
	if !s.values.current.Load().containsAll(victims) {
		return 0, errCollectionInterrupted
	}
	if err := p.writeValidMoves(); err != nil {
		return 0, err
	}
	return p.commit(victims)
}

// writeValidMoves adds the logged pointers to the pass's tables, except those of keys that have changed. The caller holds the commit lock.
func (p *pass) writeValidMoves() (err error) {
	defer p.store.recovered("collect garbage", &err)
	r, err := p.store.newLookupReader(nil)
	if err != nil {
		return err
	}
	defer r.close(&err)
	return p.moves.replay(func(stored, raw []byte) error {
		if !p.watch.mayHaveChanged(stored) {
			return p.tables.set(stored, raw)
		}
		switch head, valid, err := r.pointsInto(stored, p.watch.victims); {
		case err != nil:
			return err
		case valid: // a checkpoint may have replaced the head
			return p.setPointerWithHead(stored, raw, head.Bytes, p.store.stampOfCopy(head.Stamp))
		}
		return p.noteSuperseded(raw)
	})
}

// pointsInto reports whether the value of a stored key is in one of the files, and returns its head if so.
func (r reader) pointsInto(stored []byte, files []*valueFile) (head Head, ok bool, err error) {
	if found, err := r.seek(stored); !found {
		return head, false, err
	}
	head, err = r.head()
	return head, slices.ContainsFunc(files, func(f *valueFile) bool { return f.number == head.File }), err
}

// noteSuperseded counts a copy as garbage of its new file. Sampling could miss it, and CollectGarbage would then leave a deleted value
// on disk whose old file it had expected to rewrite.
func (p *pass) noteSuperseded(raw []byte) error {
	at, err := decodePointer(raw)
	for _, f := range p.values.files {
		if f.number == at.file {
			f.superseded += at.recordSize
			f.garbage.Store(f.superseded)
		}
	}
	return err
}

// moveLog is a temporary file of keys and their new pointers. Each entry is a checksum, two lengths, the stored key and the pointer,
// with integers in 4 little-endian bytes.
type moveLog struct {
	fs      vfs.FS
	path    string
	file    vfs.File
	out     *bufio.Writer
	entries int
	longest int
	entry   []byte
}

const moveHeaderSize = 12

func createMoveLog(fs vfs.FS, path string) (*moveLog, error) {
	file, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, fmt.Errorf("store: collect garbage: %w", err)
	}
	return &moveLog{fs: fs, path: path, file: file, out: bufio.NewWriterSize(file, valueBufferSize)}, nil
}

func (l *moveLog) add(stored, raw []byte) error {
	b := binary.LittleEndian.AppendUint32(append(l.entry[:0], 0, 0, 0, 0), uint32(len(stored)))
	b = append(append(binary.LittleEndian.AppendUint32(b, uint32(len(raw))), stored...), raw...)
	binary.LittleEndian.PutUint32(b, crc32.Checksum(b[checksumSize:], castagnoli))
	l.entry, l.entries, l.longest = b, l.entries+1, max(l.longest, len(b))
	if _, err := l.out.Write(b); err != nil {
		return fmt.Errorf("store: write %s: %w", l.path, err)
	}
	return nil
}

// replay passes all entries to fn, in order.
func (l *moveLog) replay(fn func(stored, raw []byte) error) error {
	if err := l.out.Flush(); err != nil {
		return fmt.Errorf("store: write %s: %w", l.path, err)
	}
	file, err := l.fs.Open(l.path)
	if err != nil {
		return fmt.Errorf("store: collect garbage: %w", err)
	}
	defer file.Close()
	in, buffer := bufio.NewReaderSize(file, valueBufferSize), make([]byte, l.longest)
	for range l.entries {
		stored, raw, err := readMove(in, buffer)
		if err != nil {
			return fmt.Errorf("store: read %s: %w", l.path, err)
		}
		if err := fn(stored, raw); err != nil {
			return err
		}
	}
	return nil
}

// readMove reads one entry into b, which has room for the longest one.
func readMove(in io.Reader, b []byte) (stored, raw []byte, err error) {
	if _, err := io.ReadFull(in, b[:moveHeaderSize]); err != nil {
		return nil, nil, err
	}
	keyEnd := moveHeaderSize + uint64(binary.LittleEndian.Uint32(b[4:]))
	end := keyEnd + uint64(binary.LittleEndian.Uint32(b[8:]))
	if end > uint64(len(b)) {
		return nil, nil, errRecord
	}
	if _, err := io.ReadFull(in, b[moveHeaderSize:end]); err != nil {
		return nil, nil, err
	}
	if binary.LittleEndian.Uint32(b) != crc32.Checksum(b[checksumSize:end], castagnoli) {
		return nil, nil, errChecksum
	}
	return b[moveHeaderSize:keyEnd], b[keyEnd:end], nil
}

func (l *moveLog) remove() error {
	_ = l.file.Close() // the file is removed
	if err := l.fs.Remove(l.path); err != nil {
		return fmt.Errorf("store: collect garbage: %w", err)
	}
	return nil
}
