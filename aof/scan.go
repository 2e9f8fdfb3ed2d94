package aof

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// windowSize is the number of bytes that a scanner reads at once.
const windowSize = 1 << 20

// pageSize and sectorSize are the units in which reads fail and writes are torn.
const (
	pageSize   = 4096
	sectorSize = 512
)

// scanner reads a segment's records in order. It buffers a window of the file, which grows to fit the largest record
// but never exceeds the file size.
type scanner struct {
	segment *segment
	file    io.ReaderAt
	size    int64 // of the file, in bytes
	buf     []byte
	base    int64 // offset of buf in the file
}

func newScanner(s *segment) (*scanner, error) {
	info, err := s.file.Stat()
	if err != nil {
		return nil, fmt.Errorf("getting the size of %s: %w", s.path, err)
	}
	return &scanner{segment: s, file: s.file, size: info.Size()}, nil
}

// view returns the n bytes at offset, or false if they extend past the end of the file. The slice is valid until the
// next call.
func (sc *scanner) view(offset, n int64) ([]byte, bool, error) {
	if offset < 0 || n > sc.size-offset {
		return nil, false, nil
	}
	if offset < sc.base || offset+n > sc.base+int64(len(sc.buf)) {
		want := min(max(n, windowSize), sc.size-offset)
		if int64(cap(sc.buf)) < want {
			sc.buf = make([]byte, want)
		}
		sc.buf, sc.base = sc.buf[:want], offset
		got, err := sc.file.ReadAt(sc.buf, offset)
		if fsutil.IsMediaError(err) {
			err = sc.readPages()
		}
		if err != nil && !(errors.Is(err, io.EOF) && int64(got) == want) {
			sc.buf = sc.buf[:0]
			return nil, false, fmt.Errorf("reading %s at offset %d: %w", sc.segment.path, offset, err)
		}
	}
	from := offset - sc.base
	return sc.buf[from : from+n], true, nil
}

// readPages fills the window page by page. A page that the device cannot read is filled with zeros.
func (sc *scanner) readPages() error {
	for rest, offset := sc.buf, sc.base; len(rest) > 0; {
		page := rest[:min(int64(len(rest)), pageSize-offset%pageSize)]
		if n, err := sc.file.ReadAt(page, offset); fsutil.IsMediaError(err) {
			clear(page)
		} else if n < len(page) {
			return err
		}
		rest, offset = rest[len(page):], offset+int64(len(page))
	}
	return nil
}

// record reads the record at offset, and reports whether it is valid.
func (sc *scanner) record(offset int64) (record, bool, error) {
	header, ok, err := sc.view(offset, recordHeaderSize)
	if err != nil || !ok {
		return record{}, false, err
	}
	r, ok := decodeHeader(header, offset, sc.segment.incarnation)
	if !ok {
		return record{}, false, nil
	}
	whole, ok, err := sc.view(offset, r.size())
	if err != nil || !ok {
		return record{}, false, err
	}
	return r, r.setPayload(whole[recordHeaderSize:]), nil
}

// flaw is the kind of damage that a record has.
type flaw uint8

const (
	flawNone      flaw = iota
	flawCorrected      // one bit was wrong
	flawPayload        // only the header is valid
	flawHole           // nothing is known, not even the size
)

// finding is a record that may be damaged. With flawPayload it has no payload, and with flawHole it is empty.
type finding struct {
	record
	flaw      flaw
	corrected []byte // with flawCorrected, the bytes that belong at the record's offset
}

func (f *finding) describe() string {
	switch {
	case f.flaw == flawCorrected:
		return "one bit is wrong, which can be corrected"
	case f.kind.isEntry():
		return fmt.Sprintf("entry %d of shard %d is corrupt", f.index, f.shard)
	}
	return "a record is corrupt"
}

// examine reads as much of the record at offset as its checksums confirm.
func (sc *scanner) examine(offset int64) (f finding, err error) {
	hole := finding{flaw: flawHole}
	header, ok, err := sc.view(offset, recordHeaderSize)
	if err != nil || !ok {
		return hole, err
	}
	if f.record, ok = decodeHeader(header, offset, sc.segment.incarnation); !ok {
		f.flaw, f.corrected = flawCorrected, correctHeader(header, offset, sc.segment.incarnation)
		if f.record, ok = decodeHeader(f.corrected, offset, sc.segment.incarnation); !ok {
			return hole, nil
		}
	}
	whole, ok, err := sc.view(offset, f.size())
	switch {
	case err != nil:
		return hole, err
	case ok && f.setPayload(whole[recordHeaderSize:]):
		return f, nil
	case f.flaw == flawCorrected: // the payload does not confirm the correction
		return hole, nil
	case ok && f.hasNoData():
		f.flaw, f.corrected = flawCorrected, slices.Clone(whole)
		payload := f.corrected[recordHeaderSize:]
		if bit, ok := f.flippedBit(payload); ok {
			payload[bit/8] ^= 1 << (bit % 8)
			f.setPayload(payload)
			return f, nil
		}
	}
	f.flaw = flawPayload
	return f, nil
}

// hasNoData reports whether the payload is short and has none of an entry's data: it is a beginInfo or only a timestamp.
func (r *record) hasNoData() bool {
	return r.kind == kindBegin && r.length <= beginInfoFixedSize+maxBootIDLength || r.flags == flagAppendedAt && r.length == 8
}

// flippedBit returns the one bit in which a padded payload differs from the one that was written, if there is such a bit.
func (r *record) flippedBit(padded []byte) (bit int, ok bool) {
	return locateFlippedBit(len(padded), crc32.Update(0, castagnoli, padded)^r.payloadCRC)
}

// maxFlippedBitSearch is the size of the largest record in which a flipped bit is told from a torn write.
const maxFlippedBitSearch = 64 << 10

// wasWritten reports whether the record at offset is part of the log, and not of a torn tail. That is so if it is valid
// but for one bit that no tear explains, or if a later watermark covers it. A valid header suffices for that: its
// watermark was correct when written, even if its payload is torn.
func (sc *scanner) wasWritten(offset int64, f *finding) (bool, error) {
	if f.flaw == flawNone || f.flaw == flawCorrected {
		return true, nil
	}
	if f.flaw == flawPayload && f.size() <= maxFlippedBitSearch {
		padded, ok, err := sc.view(offset+recordHeaderSize, f.size()-recordHeaderSize)
		if err != nil {
			return false, err
		}
		if bit, flipped := f.flippedBit(padded); ok && flipped && !mayBeUnwritten(padded, offset+recordHeaderSize, bit/8) {
			return true, nil
		}
	}
	at, err := sc.findHeader(offset, sc.size, func(r *record) bool { return r.watermark > offset })
	return at < sc.size, err
}

// mayBeUnwritten reports whether an unwritten sector can explain that only byte i of a padded payload is wrong. start is
// the payload's offset in the file. That is so if the payload has only zeros in that sector, as new segments do, or so few
// bytes that the old contents of a recycled segment may nearly match them.
func mayBeUnwritten(padded []byte, start int64, i int) bool {
	from := i - int((start+int64(i))%sectorSize)
	if from < 0 { // the sector has a part of the valid header
		return false
	}
	part := padded[from:min(from+sectorSize, len(padded))]
	return len(part) <= alignment || bytes.Equal(part, zeroBlock[:len(part)])
}

// tail calls fn for each record before the torn tail, and returns the offset at which that begins. It skips holes.
func (sc *scanner) tail(fn func(offset int64, r *record) error) (int64, error) {
	return sc.tailFrom(segmentHeaderSize, fn)
}

// tailFrom is like tail, but starts with the record at offset.
func (sc *scanner) tailFrom(offset int64, fn func(offset int64, r *record) error) (int64, error) {
	for {
		f, err := sc.examine(offset)
		if err != nil {
			return 0, err
		}
		if written, err := sc.wasWritten(offset, &f); err != nil || !written {
			return offset, err
		}
		if f.flaw == flawHole {
			offset, err = sc.findHeader(offset, sc.size, func(*record) bool { return true })
		} else {
			err = fn(offset, &f.record)
			offset += f.size()
		}
		if err != nil {
			return 0, err
		}
	}
}

// checkEnd returns a DamageError if the records may only appear to end at offset, because the file has been truncated
// there or cannot be read.
func (sc *scanner) checkEnd(offset int64) error {
	s, size := sc.segment, int64(recordHeaderSize)
	header, _, err := sc.view(offset, recordHeaderSize)
	if err != nil {
		return err
	}
	if r, ok := decodeHeader(header, offset, s.incarnation); ok {
		size = r.size()
	}
	if s.truncated && offset+size > sc.size {
		return s.damage(sc.size, "the file has been truncated")
	}
	page := make([]byte, pageSize)
	for end := min(offset+size, sc.size); offset < end; offset += pageSize {
		if err := s.readAt(page[:min(pageSize, end-offset)], offset); err != nil {
			return err
		}
	}
	return nil
}

// zeroBlock has the size of the blocks that findHeader examines.
var zeroBlock [4096]byte

// findHeader returns the offset of the first valid header after offset bad that match accepts, or end if there is none
// before end.
func (sc *scanner) findHeader(bad, end int64, match func(*record) bool) (int64, error) {
	limit := min(end, sc.size)
	// Consecutive blocks overlap, so that each header lies wholly within one.
	for start := bad + alignment; limit-start >= recordHeaderSize; start += int64(len(zeroBlock)) - recordHeaderSize + alignment {
		block, _, err := sc.view(start, min(int64(len(zeroBlock)), limit-start))
		if err != nil {
			return 0, err
		}
		if bytes.Equal(block, zeroBlock[:]) { // unwritten space
			continue
		}
		for at := 0; at+recordHeaderSize <= len(block); at += alignment {
			header, offset := block[at:at+recordHeaderSize], start+int64(at)
			if !mayBeHeader(header) {
				continue
			}
			if r, ok := decodeHeader(header, offset, sc.segment.incarnation); ok && match(&r) {
				return offset, nil
			}
		}
	}
	return end, nil
}

// readBeginInfo reads the segment's begin record. It returns false if the segment was prepared but no write to it
// became durable. If the record is unreadable, the result is zero.
func (sc *scanner) readBeginInfo() (b beginInfo, begun bool, err error) {
	f, err := sc.examine(segmentHeaderSize)
	if err != nil {
		return b, false, err
	}
	if f.flaw >= flawPayload {
		begun, err = sc.wasWritten(segmentHeaderSize, &f)
		return b, begun, err
	}
	b, ok := decodeBeginInfo(&f.record)
	if f.kind != kindBegin || !ok {
		return beginInfo{}, false, sc.segment.damage(segmentHeaderSize, "the segment's first record is not a begin record")
	}
	return b, true, nil
}
