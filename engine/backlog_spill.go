package engine

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"os"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// A backlog that fills its memory moves its commands to a temporary file, as one run that is sorted by slot. The commands of a slot
// are then in this order: those that have been loaded again, those in the remaining runs, and those that were never spilled.
//
// A record has one command, and the inputs of its entry. Numbers are little-endian:
//
//	index, term, seed, now  8 bytes each
//	level                   1 byte
//	size                    4 bytes
//	command                 as in the entry
//
// The records that a slot has in a run are followed by their CRC-32. The file is never synced, so a failed write may show only there.
// The log keeps all spilled commands, and is replayed again if the file cannot be read (backlog_reload.go).

const (
	spilledHeaderSize = 4*8 + 1 + 4
	maxSpilledRuns    = 64      // each takes 64 KiB of memory
	maxLoadedBytes    = 1 << 20 // from which a caller applies the records that it has loaded, before it loads more
	spillBufferSize   = 256 << 10
	// spillReserve is the free disk space that the file leaves to the log, in addition to its own size, which it leaves for the next
	// checkpoint.
	spillReserve = 256 << 20
)

var errSpillSpace = errors.New("the disk is nearly full")

// spillingBytes is the size of the runs that the shards of this process are writing, which the free space may not show yet.
var spillingBytes atomic.Int64

// freeDiskSpace is the default of Options.freeSpace.
func freeDiskSpace(dir string) (int64, error) {
	usage, err := vfs.Default.GetDiskUsage(dir)
	return int64(min(usage.AvailBytes, math.MaxInt64)), err
}

// backlogSpill holds the spilled commands. The keyspace's lock guards it. A nil spill is empty.
type backlogSpill struct {
	file  *os.File
	size  int64
	runs  []spilledRun
	slots [front.Slots]spilledSlot
}

// spilledRun locates the records of a run. Those of slot i are between starts[i] and starts[i+1], counted from offset.
type spilledRun struct {
	offset int64
	starts *[front.Slots + 1]uint32
}

type spilledSlot struct {
	loaded  []deferredEntry // each has one command
	nextRun int             // the slot's records in earlier runs have been loaded
	endRun  int             // it has none in this run or a later one
}

// loaded returns the commands of a slot that have been loaded, and not applied yet.
func (s *backlogSpill) loaded(slot uint16) []deferredEntry {
	if s == nil {
		return nil
	}
	return s.slots[slot].loaded
}

// hasUnloaded reports whether commands of a slot are only in the file.
func (s *backlogSpill) hasUnloaded(slot uint16) bool {
	return s != nil && s.slots[slot].nextRun < s.slots[slot].endRun
}

func (s *backlogSpill) close() {
	if s != nil {
		_ = s.file.Close() // its contents are no longer needed
	}
}

// BacklogFileBytes returns the disk space that is freed once the backlog has been applied. It needs no lock.
func (e *Engine) BacklogFileBytes() int64 { return e.backlog.spillBytes.Load() }

// spillLocked moves the commands in memory to the file, and reports whether it did. After a failure, or if space is short, it does not
// try again, and the entries that do not fit are applied at once.
func (b *backlog) spillLocked() bool {
	o := optionsOf(b.engine)
	if b.spillFailed || o.SpillDir == "" || b.spill != nil && len(b.spill.runs) == maxSpilledRuns {
		return false
	}
	if err := b.appendRunLocked(o.SpillDir, o.freeSpace); err != nil {
		b.spillFailed = true
		o.Logger.Warn("cannot write a temporary file, so the replay of the log takes longer", "error", err)
		return false
	}
	clear(b.entries)
	b.entries, b.bytes = b.entries[:0], 0
	for slot, commands := range b.slots {
		if len(commands) > 0 {
			b.slots[slot], b.spill.slots[slot].endRun = nil, len(b.spill.runs)
		}
	}
	return true
}

// appendRunLocked writes the commands in memory to the file, which it creates in dir if necessary.
func (b *backlog) appendRunLocked(dir string, freeSpace func(dir string) (int64, error)) error {
	maxSize := b.maxRunSizeLocked()
	spilling := spillingBytes.Add(maxSize)
	defer spillingBytes.Add(-maxSize)
	free, err := freeSpace(dir)
	if err != nil {
		return err
	}
	if fileSize := b.spillBytes.Load() + maxSize; free-spilling < spillReserve+fileSize {
		return errSpillSpace
	}
	if b.spill == nil {
		file, err := fsutil.CreateUnlinked(dir, "scratch-*.tmp")
		if err != nil {
			return err
		}
		b.spill = &backlogSpill{file: file}
	}
	s := b.spill
	run := spilledRun{offset: s.size, starts: new([front.Slots + 1]uint32)}
	size, err := b.writeRecordsLocked(io.NewOffsetWriter(s.file, s.size), run.starts)
	if err != nil {
		return errors.Join(err, s.file.Truncate(s.size)) // the log needs that space
	}
	s.runs, s.size = append(s.runs, run), s.size+size
	b.spillBytes.Store(s.size)
	return nil
}

// maxRunSizeLocked returns an upper bound of the size that the commands in memory take in the file.
func (b *backlog) maxRunSizeLocked() int64 {
	size := b.bytes
	for _, commands := range b.slots {
		if len(commands) > 0 {
			size += int64(len(commands))*spilledHeaderSize + crc32.Size
		}
	}
	return size
}

// writeRecordsLocked writes the commands in memory by slot, sets starts, and returns their size.
func (b *backlog) writeRecordsLocked(to io.Writer, starts *[front.Slots + 1]uint32) (size int64, err error) {
	w := bufio.NewWriterSize(to, spillBufferSize)
	for slot, commands := range b.slots {
		var sum uint32
		for i, c := range commands {
			x := b.single(c)
			var rest []byte
			if _, b.args, rest, err = splitCommand(x.commands, b.args[:0]); err != nil {
				return 0, err
			}
			x.commands = x.commands[:len(x.commands)-len(rest)]
			record := appendSpilled(w.AvailableBuffer(), &x)
			sum = crc32.Update(sum, crc32.IEEETable, record)
			if i == len(commands)-1 {
				record = binary.LittleEndian.AppendUint32(record, sum)
			}
			n, err := w.Write(record)
			if err != nil {
				return 0, err
			}
			size += int64(n)
		}
		if size > math.MaxUint32 {
			return 0, errors.New("the backlog is too large")
		}
		starts[slot+1] = uint32(size)
	}
	return size, w.Flush()
}

func appendSpilled(b []byte, x *deferredEntry) []byte {
	for _, n := range [...]uint64{x.index, x.term, x.seed, uint64(x.now)} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	b = binary.LittleEndian.AppendUint32(append(b, x.level), uint32(len(x.commands)))
	return append(b, x.commands...)
}

// decodeSpilled verifies the records that a slot has in a run, and appends them to list. They alias b.
func decodeSpilled(list []deferredEntry, b []byte) ([]deferredEntry, error) {
	if len(b) == 0 {
		return list, nil
	}
	le := binary.LittleEndian
	b, sum := b[:len(b)-crc32.Size], le.Uint32(b[len(b)-crc32.Size:])
	if crc32.ChecksumIEEE(b) != sum {
		return nil, errors.New("checksum mismatch")
	}
	for len(b) >= spilledHeaderSize {
		x := deferredEntry{index: le.Uint64(b), term: le.Uint64(b[8:]), seed: le.Uint64(b[16:]), now: int64(le.Uint64(b[24:])), level: b[32]}
		size := int(le.Uint32(b[33:]))
		if size > len(b)-spilledHeaderSize {
			break
		}
		x.commands, b = b[spilledHeaderSize:][:size], b[spilledHeaderSize+size:]
		list = append(list, x)
	}
	if len(b) > 0 {
		return nil, io.ErrUnexpectedEOF
	}
	return list, nil
}

// loadSpilled loads the next spilled commands of the slots, up to about maxLoadedBytes. If the file fails, it applies the whole
// backlog from the log instead.
func (b *backlog) loadSpilled(slots []uint16) error {
	ks := b.engine.keys
	ks.Lock()
	readErr := b.loadSpilledLocked(slots)
	err := b.err
	ks.Unlock()
	if readErr != nil && err == nil {
		return b.reloadFromLog(readErr)
	}
	return err
}

func (b *backlog) loadSpilledLocked(slots []uint16) error {
	room := maxLoadedBytes
	for _, slot := range slots {
		if len(b.spill.loaded(slot)) > 0 { // by another caller
			continue
		}
		for room > 0 && b.spill.hasUnloaded(slot) {
			size, err := b.spill.loadNextRun(slot)
			if err != nil {
				return err
			}
			room -= size
		}
	}
	return nil
}

// loadNextRun loads the records that a slot has in its next run, and returns their size. After an error, the slot is unchanged.
func (s *backlogSpill) loadNextRun(slot uint16) (size int, err error) {
	state := &s.slots[slot]
	run := s.runs[state.nextRun]
	records := make([]byte, run.starts[slot+1]-run.starts[slot])
	if _, err := s.file.ReadAt(records, run.offset+int64(run.starts[slot])); err != nil {
		return 0, err
	}
	loaded, err := decodeSpilled(state.loaded, records)
	if err != nil {
		return 0, err
	}
	state.loaded = loaded
	state.nextRun++
	return len(records), nil
}
