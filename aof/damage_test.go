package aof

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/long"
)

// smallLog builds a log of two segments and returns its files and the state of shard 1, which was truncated, cut and
// carried forward. An entry of shard 2 pins the first segment. If clean is false, the files are captured before Close.
func smallLog(t *testing.T, clean bool) (image, state) {
	t.Helper()
	mem := vfs.NewCrashableMem()
	opts, _ := testOptions(mem)
	l := mustOpen(t, opts)
	s := l.Shard(1)
	must(t, l.Shard(2).StoreLog(entry(11, 1)))
	must(t, s.StoreLogs(batch(1, 4, 1)))
	must(t, s.DeleteRange(4, 4))
	must(t, s.StoreLogs(batch(4, 6, 2)))
	st := state{}.stored(1, 3, 1).stored(4, 6, 2)
	must(t, l.Close())
	l = mustOpen(t, opts)
	s = l.Shard(1)
	must(t, s.CutBelow(3))
	must(t, s.StoreLog(entry(7, 2)))
	l.waitForKeeper() // wait until the next segment is preallocated
	st = st.stored(7, 7, 2).cut(3)
	if !clean {
		im := readImage(t, mem)
		must(t, l.Close())
		return im, st
	}
	must(t, l.Close())
	return readImage(t, mem), st
}

// loadAndCompare loads the log and returns the first damage found. If there is none, it compares shard 1 with st.
func loadAndCompare(fs vfs.FS, st state) error {
	ld, err := load(fs, testDir, openForReading(fs))
	defer ld.close()
	if err != nil {
		return err
	}
	if len(ld.flaws) > 0 {
		return ld.flaws[0]
	}
	return st.matches(newShardLog(nil, 1, *ld.shard(1)))
}

// TestFlippedByteNeverLosesSyncedEntriesSilently corrupts each byte of a log in turn. Below the sync watermark, loading
// must either return the correct entries or report an error.
func TestFlippedByteNeverLosesSyncedEntriesSilently(t *testing.T) {
	for _, clean := range []bool{true, false} {
		im, st := smallLog(t, clean)
		must(t, loadAndCompare(im.mount(t, "", nil), st))
		names := slices.Sorted(maps.Keys(im))
		last := ""
		for _, name := range names {
			if _, ok := parseSegmentName(name); ok && !isUnusedSegment(t, im, name) {
				last = name
			}
		}
		for _, name := range names {
			data := im[name]
			if _, ok := parseSegmentName(name); !ok {
				continue
			}
			tail := maxWatermark(im, name)
			for offset := range data {
				if offset > segmentHeaderContent && offset < segmentHeaderSize && offset%512 != 0 || offset > int(tail)+3000 && offset%512 != 0 {
					continue // test only a sample of the bytes that are never read
				}
				if long.RaceEnabled && offset%16 != 4 || !long.All() && offset%long.Shrink(7, 37) != 4 {
					continue
				}
				data[offset] ^= 0x40
				err := loadAndCompare(im.mount(t, name, data), st)
				data[offset] ^= 0x40
				switch {
				case err == nil || errors.Is(err, ErrDamaged) || strings.Contains(err.Error(), "format version"):
				case name == last && int64(offset) >= tail && !clean:
					// No watermark covers the last entry and the preceding cut yet, so they are discarded as a torn
					// tail.
					data[offset] ^= 0x40
					must(t, loadAndCompare(im.mount(t, name, data), st.truncated(st.last)))
					data[offset] ^= 0x40
				default:
					t.Fatalf("clean %v, %s, offset %d: %v", clean, name, offset, err)
				}
			}
		}
	}
}

// isUnusedSegment reports whether a segment is preallocated but has no records yet.
func isUnusedSegment(t *testing.T, im image, name string) bool {
	t.Helper()
	_, ok := decodeHeader(im[name][segmentHeaderSize:], segmentHeaderSize, incarnationOf(im[name]))
	return !ok
}

// lastRecord returns the offset of a segment's last record.
func lastRecord(t *testing.T, im image, name string) int64 {
	t.Helper()
	data, last := im[name], int64(segmentHeaderSize)
	for offset := last; ; {
		r, ok := decodeHeader(data[offset:], offset, incarnationOf(data))
		if !ok {
			return last
		}
		last = offset
		offset += r.size()
	}
}

// maxWatermark returns the highest sync watermark in a segment's records.
func maxWatermark(im image, name string) int64 {
	data, watermark := im[name], int64(segmentHeaderSize)
	for offset := watermark; ; {
		r, ok := decodeHeader(data[offset:], offset, incarnationOf(data))
		if !ok {
			return watermark
		}
		watermark = max(watermark, r.watermark)
		offset += r.size()
	}
}

// TestTruncatedOrMissingSegmentIsDamage truncates or removes each used segment of a closed log, and expects ErrDamaged.
func TestTruncatedOrMissingSegmentIsDamage(t *testing.T) {
	im, st := smallLog(t, true)
	for name, data := range im {
		if _, ok := parseSegmentName(name); !ok || isUnusedSegment(t, im, name) {
			continue
		}
		for size := 0; size < len(data); size += 500 {
			if err := loadAndCompare(im.mount(t, name, data[:size]), st); !errors.Is(err, ErrDamaged) {
				t.Fatalf("%s with %d of %d bytes: %v", name, size, len(data), err)
			}
		}
		if err := loadAndCompare(im.mount(t, name, nil), st); !errors.Is(err, ErrDamaged) {
			t.Fatalf("without %s: %v", name, err)
		}
	}
}

// TestRecoveryToleratesReorderedUnsyncedPages writes without syncing, then persists each subset of the dirty pages.
// Recovery must find all synced entries, followed only by a prefix of the later operations.
func TestRecoveryToleratesReorderedUnsyncedPages(t *testing.T) {
	mem := vfs.NewCrashableMem()
	opts, _ := testOptions(mem)
	opts.Policy, opts.SegmentSize = No, 64<<10
	l := mustOpen(t, opts)
	l.waitForKeeper()
	s := l.Shard(1)
	must(t, s.StoreLogs(batch(1, 3, 1)))
	must(t, l.Sync())
	before := readImage(t, mem)
	must(t, s.StoreLogs(batch(4, 8, 1)))
	must(t, s.DeleteRange(8, 8))
	must(t, s.StoreLogs(batch(8, 40, 2)))
	after := readImage(t, mem)
	must(t, l.Close())

	states := []state{state{}.stored(1, 3, 1)}
	for last := uint64(4); last <= 8; last++ {
		states = append(states, states[0].stored(4, last, 1))
	}
	for last := uint64(8); last <= 40; last++ {
		states = append(states, states[4].stored(8, last, 2))
	}
	const page = 4096
	name := segmentName(1)
	var dirty []int
	for p := 0; p < len(after[name]); p += page {
		if !slices.Equal(before[name][p:p+page], after[name][p:p+page]) {
			dirty = append(dirty, p)
		}
	}
	if len(dirty) < 6 || len(dirty) > 13 {
		t.Fatalf("%d dirty pages, want 6 to 13", len(dirty))
	}
	found := make(map[uint64]bool)
	for subset := range 1 << len(dirty) {
		if !long.All() && subset%7 != 0 && subset&(subset+1) != 0 { // a sample, plus all in-order prefixes
			continue
		}
		data := slices.Clone(before[name])
		for i, p := range dirty {
			if subset>>i&1 == 1 {
				copy(data[p:p+page], after[name][p:p+page])
			}
		}
		fs := before.mount(t, name, data)
		ld, err := load(fs, testDir, openForReading(fs))
		if err != nil {
			t.Fatalf("pages %b: %v", subset, err)
		}
		st, err := matchingState(newShardLog(nil, 1, *ld.shard(1)), states)
		ld.close()
		if err != nil {
			t.Fatalf("pages %b: %v", subset, err)
		}
		found[st.last] = true
	}
	if !found[40] || len(found) < 3 {
		t.Fatalf("recovered last indexes %v, want at least three, including 40", found)
	}
}

// TestIdleWatermarkDistinguishesDamageFromTornTail corrupts the last entry. Without a later watermark record, the entry
// is discarded as a torn tail; with one, the log is reported as damaged. An idle log writes that record only once.
func TestIdleWatermarkDistinguishesDamageFromTornTail(t *testing.T) {
	mem := vfs.NewMem()
	opts, _ := testOptions(mem)
	l := mustOpen(t, opts)
	defer l.Close()
	st := state{}.stored(1, 3, 1)
	must(t, l.Shard(1).StoreLogs(batch(1, 2, 1)))
	must(t, l.Shard(1).StoreLog(entry(3, 1)))
	l.waitForKeeper()
	im := readImage(t, mem)
	name := segmentName(1)
	offset := lastRecord(t, im, name)
	flipped := slices.Clone(im[name])
	flipped[offset+20] ^= 0xff
	must(t, loadAndCompare(im.mount(t, name, flipped), st.truncated(3)))

	l.onTick()
	l.onTick()
	im = readImage(t, mem)
	if lastRecord(t, im, name) <= offset {
		t.Fatal("no watermark record was written")
	}
	copy(im[name][offset:], flipped[offset:offset+40])
	if err := loadAndCompare(im.mount(t, "", nil), st); !errors.Is(err, ErrDamaged) {
		t.Fatalf("got %v, want ErrDamaged", err)
	}
	written := l.Stats().Written
	for range 5 {
		l.onTick()
	}
	if got := l.Stats().Written; got != written {
		t.Fatalf("an idle log grew by %d bytes", got-written)
	}
}

// TestWatermarkSearchFindsRecordAtEveryOffset covers the boundaries of the blocks that the search for a watermark
// reads.
func TestWatermarkSearchFindsRecordAtEveryOffset(t *testing.T) {
	const bad, size = 64, int64(2*len(zeroBlock) + 200)
	for _, filler := range []byte{0, 0xaa} {
		for offset := int64(bad + alignment); offset+recordHeaderSize <= size; offset += alignment {
			file := bytes.Repeat([]byte{filler}, int(size))
			watermarkRecord := appendControl(nil, record{kind: kindEntry})
			seal(watermarkRecord, offset, 7, bad+alignment)
			copy(file[offset:], watermarkRecord)
			sc := scanner{segment: &segment{incarnation: 7}, file: bytes.NewReader(file), size: size}
			if written, err := sc.wasWritten(bad, &finding{flaw: flawHole}); err != nil || !written {
				t.Fatalf("filler %#x: the watermark at %d was not found: %v", filler, offset, err)
			}
		}
	}
}

// TestStaleRecordsInRecycledSegmentAreIgnored refills a recycled segment with records of the same size, so that a stale
// record begins exactly at the new tail. Recovery must not accept it as an entry.
func TestStaleRecordsInRecycledSegmentAreIgnored(t *testing.T) {
	mem := vfs.NewCrashableMem()
	// The zeros that appends write ahead of the tail are optional, and would erase the stale record.
	opts, _ := testOptions(filteringFS{mem, func(_ vfs.File, b []byte, _ int64) bool { return len(b) != fileBlockSize }})
	l := mustOpen(t, opts)
	s := l.Shard(1)
	storeFixedSize := func(index uint64) error {
		log := entry(1, 1)
		log.Index, log.Data, log.Extensions = index, []byte("of the same size"), nil
		return s.StoreLog(log)
	}
	index := uint64(0)
	for l.currentLocked().seq < 5 {
		index++
		must(t, storeFixedSize(index))
		l.waitForKeeper()
	}
	must(t, s.CutBelow(index))
	l.waitForKeeper()
	current := l.currentLocked().seq
	for l.currentLocked().seq < current+3 {
		index++
		must(t, storeFixedSize(index))
		l.waitForKeeper()
	}
	for range 5 {
		index++
		must(t, storeFixedSize(index))
	}
	path, end := segmentName(l.currentLocked().seq), l.currentLocked().end
	im := readImage(t, mem)
	if im[path][end+44] != byte(kindEntry) {
		t.Fatal("test setup: no stale record follows the tail")
	}
	crashed := mem.CrashClone(vfs.CrashCloneCfg{})
	must(t, l.Close())
	opts.FS = crashed
	l = mustOpen(t, opts)
	defer l.Close()
	if last, _ := l.Shard(1).LastIndex(); last != index {
		t.Fatalf("last entry %d, want %d", last, index)
	}
}

// TestRecordCopyInsideValueIsIgnored stores an aligned copy of a valid record as an entry's data, then tears the
// original record. Recovery must discard the tail and not mistake the copy for a record.
func TestRecordCopyInsideValueIsIgnored(t *testing.T) {
	mem := vfs.NewMem()
	opts, _ := testOptions(mem)
	opts.Policy = No
	l := mustOpen(t, opts)
	l.waitForKeeper()
	s := l.Shard(1)
	must(t, s.StoreLogs(batch(1, 2, 1)))
	must(t, l.Sync())
	must(t, s.StoreLog(entry(3, 1)))
	im := readImage(t, mem)
	name := segmentName(1)
	offset := lastRecord(t, im, name)
	imitation := entry(4, 1)
	imitation.Extensions = nil
	imitation.Data = slices.Clone(im[name][offset:l.currentLocked().end])
	must(t, s.StoreLog(imitation))
	im = readImage(t, mem)
	must(t, l.Close())
	torn := slices.Clone(im[name])
	clear(torn[offset : offset+8])
	clear(torn[l.currentLocked().end:])
	must(t, loadAndCompare(im.mount(t, name, torn), state{}.stored(1, 2, 1)))
}

// TestUnknownFormatVersionIsRejected checks that the error names the segment's unsupported format version.
func TestUnknownFormatVersionIsRejected(t *testing.T) {
	s := &segment{seq: 1, path: testDir + "/" + segmentName(1)}
	header := s.encodeHeader()
	header[8] = 9
	mem := vfs.NewMem()
	must(t, mem.MkdirAll(testDir, 0o755))
	putFile(t, mem, segmentName(1), fixHeaderChecksum(header))
	if _, err := load(mem, testDir, openForReading(mem)); err == nil || !strings.Contains(err.Error(), "format version 9") {
		t.Fatalf("got %v, want an error that names format version 9", err)
	}
}
