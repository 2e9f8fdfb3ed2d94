package aof

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

const (
	// segmentHeaderSize is a page, so that no record shares one with the header.
	segmentHeaderSize    = 4096
	segmentHeaderContent = 36
	segmentMagic         = "LARDRAOF"
	formatVersion        = 1

	segmentSuffix = ".log"
	sparePrefix   = "spare-"
	numberDigits  = 10
)

func segmentName(seq uint32) string { return fmt.Sprintf("%0*d%s", numberDigits, seq, segmentSuffix) }
func spareName(seq uint32) string   { return fmt.Sprintf("%s%0*d", sparePrefix, numberDigits, seq) }

// parseSegmentName returns the segment number in a file name, or false if the name is not a segment's.
func parseSegmentName(name string) (uint32, bool) {
	digits, found := strings.CutSuffix(name, segmentSuffix)
	if !found || len(digits) != numberDigits {
		return 0, false
	}
	seq, err := strconv.ParseUint(digits, 10, 32)
	return uint32(seq), err == nil && seq > 0
}

// segment is one file of the log.
type segment struct {
	seq         uint32
	incarnation uint64
	size        int64 // file size in bytes when the header was written
	path        string
	damaged     bool // Open has found damage in the file, which must not be reused
	truncated   bool // the file is shorter than its header says; size is the actual one

	// end is the offset at which the records end. It changes only for the current segment.
	end int64
	// base is the log position (Log.mu.written) that corresponds to offset 0. It may be negative.
	base int64
	// live is the number of entries in the segment that a shard still references. Guarded by Log.mu.
	live int

	// pin is read-locked while the file is read, and write-locked to close, recycle or rewrite the file.
	pin  lock.RWMutex[pinLock]
	file vfs.File // nil once retired or closed, and if the file is missing; readers must hold pin
}

// encodeHeader returns the encoded segment header.
func (s *segment) encodeHeader() []byte {
	b := make([]byte, 0, segmentHeaderContent)
	b = append(b, segmentMagic...)
	b = binary.LittleEndian.AppendUint32(b, formatVersion)
	b = binary.LittleEndian.AppendUint32(b, s.seq)
	b = binary.LittleEndian.AppendUint64(b, s.incarnation)
	b = binary.LittleEndian.AppendUint64(b, uint64(s.size))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// errSegmentHeader means that a segment's header is unreadable, so that its incarnation is unknown.
var errSegmentHeader = errors.New("the segment's header is corrupt")

// readHeader sets incarnation, size and truncated from the file and its header, and verifies that the header matches the
// file name. corrected reports that one bit of the header was wrong.
func (s *segment) readHeader() (corrected bool, err error) {
	info, err := s.file.Stat()
	if err != nil {
		return false, fmt.Errorf("getting the size of %s: %w", s.path, err)
	}
	s.size = info.Size()
	b := make([]byte, segmentHeaderContent)
	if err := s.readAt(b, 0); errors.Is(err, ErrDamaged) {
		return false, errSegmentHeader
	} else if err != nil {
		return false, err
	}
	sum := crc32.Checksum(b[:32], castagnoli)
	corrected = binary.LittleEndian.Uint32(b[32:]) != sum
	if corrected && !correctBit(b[:32], b[32:], sum) || string(b[:8]) != segmentMagic {
		return false, errSegmentHeader
	}
	if version := binary.LittleEndian.Uint32(b[8:]); version != formatVersion {
		return false, fmt.Errorf("%s has format version %d; this release supports version %d: use the release that wrote it",
			s.path, version, formatVersion)
	}
	if seq := binary.LittleEndian.Uint32(b[12:]); seq != s.seq {
		return false, s.damage(12, fmt.Sprintf("the header belongs to segment %d", seq))
	}
	s.incarnation = binary.LittleEndian.Uint64(b[16:])
	size := int64(binary.LittleEndian.Uint64(b[24:]))
	s.size, s.truncated = min(s.size, size), s.size < size
	return corrected, nil
}

// readAt fills buf from offset. It returns a DamageError if the device cannot read the bytes or the file lacks them.
func (s *segment) readAt(buf []byte, offset int64) error {
	switch n, err := s.file.ReadAt(buf, offset); {
	case err == nil || n == len(buf) && errors.Is(err, io.EOF):
		return nil
	case errors.Is(err, io.EOF):
		return s.damage(offset, "the file has been truncated")
	case fsutil.IsMediaError(err):
		return s.damage(offset, err.Error())
	default:
		return fmt.Errorf("reading %s at offset %d: %w", s.path, offset, err)
	}
}

// closeFile closes the segment's file, if it has one.
func (s *segment) closeFile() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}

func (s *segment) damage(offset int64, detail string) error {
	return &DamageError{Path: s.path, Offset: offset, Detail: detail}
}

// read reads the record at p into buf, growing buf if necessary, and verifies that it is the given entry. The record
// aliases the returned buffer. The caller must hold pin.
func (s *segment) read(p location, shard, index uint64, buf []byte) (record, []byte, error) {
	if p.isLost() {
		return record{}, buf, s.unreadable(p, shard, index)
	}
	if s.file == nil {
		return record{}, buf, ErrClosed
	}
	size := int(p.size())
	if cap(buf) < size {
		buf = make([]byte, size)
	}
	buf = buf[:size]
	if err := s.readAt(buf, p.offset()); err != nil {
		return record{}, buf, err
	}
	r, err := s.check(buf, p, shard, index)
	return r, buf, err
}

// check decodes the record b, which was read from p, and verifies that it is the given entry.
func (s *segment) check(b []byte, p location, shard, index uint64) (record, error) {
	r, ok := decodeRecord(b, p.offset(), s.incarnation)
	if !ok || r.size() != p.size() || !r.kind.isEntry() || r.shard != shard || r.index != index {
		return record{}, s.damage(p.offset(), fmt.Sprintf("entry %d of shard %d is corrupt", index, shard))
	}
	return r, nil
}

// readHead is like read but reads and verifies only the record header. The caller must hold pin.
func (s *segment) readHead(p location, shard, index uint64) (record, error) {
	if p.isLost() {
		return record{}, s.unreadable(p, shard, index)
	}
	if s.file == nil {
		return record{}, ErrClosed
	}
	b := pool.Get().(*buffers)
	defer b.free()
	if cap(b.bytes) < recordHeaderSize {
		b.bytes = make([]byte, recordHeaderSize)
	}
	header := b.bytes[:recordHeaderSize]
	if err := s.readAt(header, p.offset()); err != nil {
		return record{}, err
	}
	r, ok := decodeHeader(header, p.offset(), s.incarnation)
	if !ok || !r.kind.isEntry() || r.shard != shard || r.index != index {
		return record{}, s.damage(p.offset(), fmt.Sprintf("the header of entry %d of shard %d is corrupt", index, shard))
	}
	return r, nil
}

// beginInfo is the content of a begin record, the first record of each segment. The mount's ID is in the header's index,
// which releases before 0.12.0 ignore. The rest is the payload.
type beginInfo struct {
	prevIncarnation uint64 // incarnation of the previous segment, or 0 if there is none
	prevEnd         int64  // offset at which the previous segment's records end
	start           uint32 // the log's first segment
	policy          SyncPolicy
	forgot          bool    // the log may have lost acknowledged entries
	cache           cacheID // through which the segment was written
}

const beginInfoFixedSize = 22

// appendBeginRecord appends a finished begin record to buf.
func appendBeginRecord(buf []byte, b *beginInfo) []byte {
	start := len(buf)
	buf = beginRecord(buf, &record{kind: kindBegin, index: b.cache.mount})
	buf = binary.LittleEndian.AppendUint64(buf, b.prevIncarnation)
	buf = binary.LittleEndian.AppendUint64(buf, uint64(b.prevEnd))
	buf = binary.LittleEndian.AppendUint32(buf, b.start)
	forgot := byte(0)
	if b.forgot {
		forgot = 1
	}
	buf = append(buf, byte(b.policy), forgot)
	buf = append(buf, b.cache.boot...)
	return finishRecord(buf, start)
}

// decodeBeginInfo decodes a begin record, and reports whether it is valid.
func decodeBeginInfo(r *record) (beginInfo, bool) {
	payload := r.payload
	if len(payload) < beginInfoFixedSize || len(payload) > beginInfoFixedSize+maxBootIDLength {
		return beginInfo{}, false
	}
	b := beginInfo{
		prevIncarnation: binary.LittleEndian.Uint64(payload),
		prevEnd:         int64(binary.LittleEndian.Uint64(payload[8:])),
		start:           binary.LittleEndian.Uint32(payload[16:]),
		policy:          SyncPolicy(payload[20]),
		forgot:          payload[21] == 1,
		cache:           cacheID{boot: string(payload[beginInfoFixedSize:]), mount: r.index},
	}
	return b, b.policy <= No && payload[21] <= 1 && b.prevEnd >= 0 && b.start > 0
}
