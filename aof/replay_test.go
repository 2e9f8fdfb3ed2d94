package aof

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/storetest"
)

// randomLog writes a closed log with three shards, all kinds of records and a restart, and returns the shards' states.
func randomLog(t *testing.T, seed uint64, steps int) (image, map[uint64]state) {
	mem, rng := vfs.NewMem(), rand.New(rand.NewPCG(seed, 1))
	opts, _ := testOptions(mem)
	l := mustOpen(t, opts)
	states, term := map[uint64]state{}, uint64(1)
	for step := range steps {
		id := 1 + rng.Uint64N(3)
		s, st := l.Shard(id), states[id]
		switch choice := rng.IntN(20); {
		case step == steps/2:
			must(t, l.Close())
			l = mustOpen(t, opts)
		case choice < 2 && st.last > st.first+1:
			from := st.last - rng.Uint64N(2)
			must(t, s.DeleteRange(from, st.last))
			st, term = st.truncated(from), term+1
		case choice < 4 && st.last > 0:
			below := st.first + rng.Uint64N(st.last-st.first+1)
			must(t, s.CutBelow(below))
			st = st.cut(below)
		case choice == 4:
			term++
			must(t, s.Reset(st.last+3, term))
			st = st.reset(st.last+3, term)
		case choice < 7:
			l.onTick()
		default:
			last := st.last + 1 + rng.Uint64N(2)
			must(t, s.StoreLogs(batch(st.last+1, last, term)))
			st = st.stored(st.last+1, last, term)
		}
		states[id] = st
		l.waitForKeeper()
	}
	must(t, l.Close())
	return readImage(t, mem), states
}

func openQuietly(fs vfs.FS) (*Log, error) {
	opts, _ := testOptions(fs)
	opts.Logger = slog.New(slog.DiscardHandler)
	return Open(opts)
}

// repairAll checks that the log knows the index and term of every entry, and that each entry is intact or listed as damaged.
// It repairs the damaged ones, and returns their number.
func repairAll(l *Log, states map[uint64]state) (damaged int, err error) {
	for id, st := range states {
		s := l.Shard(id)
		for index := max(st.first, 1); index <= st.last; index++ {
			want := st.want(index)
			if term, err := s.Term(index); err != nil || term != want.Term {
				return 0, fmt.Errorf("entry %d of shard %d has term %d, want %d: %v", index, id, term, want.Term, err)
			}
			n, err := s.Repair([]*raft.Log{want})
			if err != nil {
				return 0, err
			}
			damaged += n
		}
		if err := s.CutBelow(st.first); err != nil {
			return 0, err
		}
		if err := st.matches(s); err != nil {
			return 0, fmt.Errorf("shard %d: %w", id, err)
		}
	}
	return damaged, nil
}

// checkRecovers opens a damaged log and repairs it. The repairs must survive a restart, before and after the damaged
// segments are retired. It returns the number of damaged entries.
func checkRecovers(fs vfs.FS, states map[uint64]state) (int, error) {
	first := 0
	for round := range 3 {
		l, err := openQuietly(fs)
		if err != nil {
			return 0, err
		}
		damaged, err := repairAll(l, states)
		if round == 0 {
			first = damaged
		} else if err == nil && damaged > 0 {
			err = fmt.Errorf("%d entries are damaged again", damaged)
		}
		if round == 1 && err == nil {
			states = maps.Clone(states)
			for id, st := range states {
				states[id] = st.cut(st.last)
				err = errors.Join(err, l.Shard(id).CutBelow(st.last))
			}
			l.waitForKeeper()
		}
		if err := errors.Join(err, l.Close()); err != nil {
			return 0, fmt.Errorf("start %d: %w", round+1, err)
		}
	}
	return first, nil
}

// usedSegments returns the names of the segments that have records, in order.
func usedSegments(t *testing.T, im image) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(im)), func(name string) bool {
		_, ok := parseSegmentName(name)
		return !ok || isUnusedSegment(t, im, name)
	})
}

// TestFlippedBitDamagesAtMostOneEntry also checks that a flipped bit in a segment or record header damages no entry.
func TestFlippedBitDamagesAtMostOneEntry(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	im, states := randomLog(t, 1, 30)
	rng := rand.New(rand.NewPCG(1, 1))
	for _, name := range usedSegments(t, im) {
		data := im[name]
		flip := func(offset int64, maxDamaged int) {
			if rng.IntN(long.Or(1, 12)) != 0 {
				return
			}
			changed := slices.Clone(data)
			changed[offset] ^= 1 << rng.IntN(8)
			if damaged, err := checkRecovers(im.mount(t, name, changed), states); err != nil || damaged > maxDamaged {
				t.Fatalf("%s, offset %d: %d damaged entries, want at most %d: %v", name, offset, damaged, maxDamaged, err)
			}
		}
		for offset := range int64(segmentHeaderContent) {
			flip(offset, 0)
		}
		for offset, last := int64(segmentHeaderSize), lastRecord(t, im, name); offset <= last; {
			r, _ := decodeHeader(data[offset:], offset, incarnationOf(data))
			for i := range int64(recordHeaderSize) {
				flip(offset+i, 0)
			}
			for range min(r.length, 12) {
				flip(offset+recordHeaderSize+rng.Int64N(int64(r.length)), 1)
			}
			offset += r.size()
		}
	}
}

// TestLostPagesAndSegmentsDamageOnlyTheirEntries zeroes pages and removes or truncates segments. The log must still
// open, know every index and term, and be repairable.
func TestLostPagesAndSegmentsDamageOnlyTheirEntries(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	total := 0
	for seed := range uint64(long.Or(40, 3)) {
		im, states := randomLog(t, seed, 90)
		names := usedSegments(t, im)
		for i, name := range names {
			data, isTail := im[name], i == len(names)-1
			cases := map[string][]byte{}
			if !isTail {
				cases = map[string][]byte{"removed": nil, "emptied": {}, "halved": data[:len(data)/2]}
			}
			for page := 0; page < len(data); page += pageSize {
				// The tail needs its header, and its last summary.
				if !isTail || page > 0 && int64(page+pageSize+sectorSize) < lastRecord(t, im, name) {
					changed := slices.Clone(data)
					clear(changed[page:min(page+pageSize, len(data))])
					cases[fmt.Sprint("zeros at ", page)] = changed
				}
			}
			for what, changed := range cases {
				damaged, err := checkRecovers(im.mount(t, name, changed), states)
				if err != nil {
					t.Fatalf("seed %d, %s, %s: %v", seed, name, what, err)
				}
				total += damaged
			}
		}
	}
	if total == 0 {
		t.Error("no live entry was lost")
	}
}

// TestFlippedBitInLastEntryIsNotATornWrite checks that the entry is kept for repair, although after a crash no later
// record shows whether it was synced.
func TestFlippedBitInLastEntryIsNotATornWrite(t *testing.T) {
	mem := vfs.NewMem()
	l, err := openQuietly(mem)
	must(t, err)
	must(t, l.Shard(1).StoreLogs(batch(1, 3, 1)))
	l.waitForKeeper()
	im, name := readImage(t, mem), segmentName(1)
	must(t, l.Close())
	for _, at := range []int64{0, 9, 44, recordHeaderSize + 1} {
		changed := slices.Clone(im[name])
		changed[lastRecord(t, im, name)+at] ^= 2
		if _, err := checkRecovers(im.mount(t, name, changed), map[uint64]state{1: state{}.stored(1, 3, 1)}); err != nil {
			t.Errorf("byte %d: %v", at, err)
		}
	}
}

// TestUnwrittenSectorWithOneSetBitIsATornWrite zeroes each sector of a last record that has one set bit per sector. The
// log must open without that entry, unless a watermark shows that the record was synced.
func TestUnwrittenSectorWithOneSetBitIsATornWrite(t *testing.T) {
	for _, synced := range []bool{false, true} {
		mem, name := vfs.NewMem(), segmentName(1)
		l, err := openQuietly(mem)
		must(t, err)
		must(t, l.Shard(1).StoreLog(entry(1, 1)))
		bitmap := make([]byte, 5*sectorSize)
		for i := 0; i < len(bitmap); i += sectorSize {
			bitmap[i] = 0x10
		}
		must(t, l.Shard(1).StoreLog(&raft.Log{Index: 2, Term: 1, Data: bitmap}))
		l.waitForKeeper()
		im := readImage(t, mem)
		start := int(lastRecord(t, im, name))
		if must(t, l.Close()); synced {
			im = readImage(t, mem)
		}
		for sector := (start + recordHeaderSize + 8 + sectorSize) / sectorSize * sectorSize; sector < start+4*sectorSize; sector += sectorSize {
			torn := slices.Clone(im[name])
			clear(torn[sector:][:sectorSize])
			l, err := openQuietly(im.mount(t, name, torn))
			must(t, err)
			last, _ := l.Shard(1).LastIndex()
			_, _, damage := l.Shard(1).NextDamaged(1)
			if (last == 2) != synced || (damage != nil) != synced {
				t.Errorf("sector at %d, synced: %t: the log ends at %d, with damage %v", sector, synced, last, damage)
			}
			must(t, l.Close())
		}
	}
}

func TestHoleWithoutLaterSummaryFailsOpen(t *testing.T) {
	mem := vfs.NewMem()
	l, err := openQuietly(mem)
	must(t, err)
	name := segmentName(1)
	must(t, l.Shard(2).StoreLog(entry(1, 1)))
	l.waitForKeeper()
	offset := lastRecord(t, readImage(t, mem), name)
	must(t, l.Shard(1).StoreLogs(batch(1, 3, 1)))
	im := readImage(t, mem)
	must(t, l.Close())
	clear(im[name][offset:][:recordHeaderSize])
	if _, err := openQuietly(im.mount(t, "", nil)); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want %v: the log may not forget shard 2", err, ErrDamaged)
	}
}

func TestEveryReaderRecordsDamage(t *testing.T) {
	readers := map[string]func(s *ShardLog) error{
		"GetLog":      func(s *ShardLog) error { return s.GetLog(2, new(raft.Log)) },
		"GetHead":     func(s *ShardLog) error { return s.GetHead(2, new(raft.Log)) },
		"GetSmallLog": func(s *ShardLog) error { _, err := s.GetSmallLog(2, 1<<20, new(raft.Log)); return err },
		"scrub": func(s *ShardLog) error {
			_, damage, err := s.log.ScrubNext(new(uncached.Cursor), func(int) error { return nil })
			return cmp.Or(damage, err)
		},
		"carry": func(s *ShardLog) error { return s.CutBelow(2) },
	}
	for name, read := range readers {
		mem, oldest := vfs.NewMem(), segmentName(1)
		l, err := openQuietly(mem)
		must(t, err)
		s, notified := l.Shard(1), 0
		s.NotifyDamage(func() { notified++ })
		must(t, s.StoreLogs(batch(1, 2, 1)))
		l.waitForKeeper()
		offset := lastRecord(t, readImage(t, mem), oldest)
		must(t, l.Shard(2).StoreLogs(batch(1, 40, 1)))
		must(t, l.Shard(2).StoreLog(entry(41, 1)))
		f, err := mem.OpenReadWrite(mem.PathJoin(testDir, oldest), vfs.WriteCategoryUnspecified)
		must(t, err)
		_, err = f.WriteAt([]byte("garbage"), offset)
		must(t, errors.Join(err, f.Close()))
		if err := read(s); errors.Is(err, ErrDamaged) == (name == "carry") {
			t.Errorf("%s: %v", name, err)
		}
		if first, _, cause := s.NextDamaged(1); first != 2 || !errors.Is(cause, ErrDamaged) || notified != 1 {
			t.Errorf("%s: first damaged entry %d (%v) and %d notifications, want 2 and 1", name, first, cause, notified)
		}
		if n, err := s.Repair([]*raft.Log{entry(1, 1), entry(2, 9), entry(2, 1)}); n != 1 || err != nil {
			t.Errorf("%s: repaired %d entries, want 1: %v", name, n, err)
		}
		var got raft.Log
		must(t, s.GetLog(2, &got))
		must(t, storetest.Same(&got, entry(2, 1)))
		must(t, l.Close())
	}
}

// badPageFS fails all reads that touch one page of a file.
type badPageFS struct {
	vfs.FS
	name string
	page int64
}

type badPageFile struct {
	vfs.File
	page int64
}

func (fs badPageFS) OpenReadWrite(path string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(path, c, opts...)
	if err == nil && fs.PathBase(path) == fs.name {
		f = badPageFile{f, fs.page}
	}
	return f, err
}

func (f badPageFile) ReadAt(b []byte, offset int64) (int, error) {
	if offset < f.page+pageSize && offset+int64(len(b)) > f.page {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(b, offset)
}

// TestReadErrorDamagesOnlyItsPage checks that a log with an unreadable page opens and can be repaired, unless the page
// holds the end of the log.
func TestReadErrorDamagesOnlyItsPage(t *testing.T) {
	im, states := randomLog(t, 1, 60)
	names := usedSegments(t, im)
	for _, name := range names[:len(names)-1] {
		for page := int64(0); page < int64(len(im[name])); page += pageSize {
			if _, err := checkRecovers(badPageFS{im.mount(t, "", nil), name, page}, states); err != nil {
				t.Fatalf("%s, offset %d: %v", name, page, err)
			}
		}
	}
	tail := names[len(names)-1]
	page := lastRecord(t, im, tail) / pageSize * pageSize
	if _, err := openQuietly(badPageFS{im.mount(t, "", nil), tail, page}); !errors.Is(err, ErrDamaged) {
		t.Errorf("unreadable last page: got %v, want %v", err, ErrDamaged)
	}
}
