package aof

import (
	"bytes"
	"errors"
	"fmt"
	"io"
)

// windowSize is the number of bytes that a scanner reads at once.
const windowSize = 1 << 20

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
		if got, err := sc.file.ReadAt(sc.buf, offset); err != nil && !(errors.Is(err, io.EOF) && int64(got) == want) {
			sc.buf = sc.buf[:0]
			return nil, false, fmt.Errorf("reading %s at offset %d: %w", sc.segment.path, offset, err)
		}
	}
	from := offset - sc.base
	return sc.buf[from : from+n], true, nil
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

// all calls fn for each record before offset end. It returns a DamageError if a record is invalid or the last record
// does not end exactly there.
func (sc *scanner) all(end int64, fn func(offset int64, r *record) error) error {
	offset := int64(segmentHeaderSize)
	for offset < end {
		r, ok, err := sc.record(offset)
		if err != nil {
			return err
		}
		if !ok {
			return sc.segment.damage(offset, fmt.Sprintf("a record is corrupt, and the segment is known to have records up to offset %d", end))
		}
		if err := fn(offset, &r); err != nil {
			return err
		}
		offset += r.size()
	}
	if offset != end {
		return sc.segment.damage(end, "the segment's records do not end at the offset recorded in the next segment")
	}
	return nil
}

// tail calls fn for each record before the first invalid one, and returns that record's offset. It returns a
// DamageError if a later watermark shows that the invalid record had been synced.
func (sc *scanner) tail(fn func(offset int64, r *record) error) (int64, error) {
	offset := int64(segmentHeaderSize)
	for {
		r, ok, err := sc.record(offset)
		if err != nil {
			return 0, err
		}
		if !ok {
			return offset, sc.checkTornTail(offset)
		}
		if err := fn(offset, &r); err != nil {
			return 0, err
		}
		offset += r.size()
	}
}

// zeroBlock has the size of the blocks that checkTornTail examines.
var zeroBlock [4096]byte

// checkTornTail returns a DamageError if a header after the invalid record at offset bad has a watermark beyond bad.
// A valid header suffices: its watermark was correct when written, even if its payload is torn.
func (sc *scanner) checkTornTail(bad int64) error {
	// Consecutive blocks overlap, so that each header lies wholly within one.
	for start := bad + alignment; sc.size-start >= recordHeaderSize; start += int64(len(zeroBlock)) - recordHeaderSize + alignment {
		block, _, err := sc.view(start, min(int64(len(zeroBlock)), sc.size-start))
		if err != nil {
			return err
		}
		if bytes.Equal(block, zeroBlock[:]) { // unwritten space
			continue
		}
		for at := 0; at+recordHeaderSize <= len(block); at += alignment {
			header, offset := block[at:at+recordHeaderSize], start+int64(at)
			if !mayBeHeader(header) {
				continue
			}
			if r, ok := decodeHeader(header, offset, sc.segment.incarnation); ok && r.watermark > bad {
				return sc.segment.damage(bad, fmt.Sprintf("a record is corrupt, but the record at offset %d shows that all data up to offset %d had been synced",
					offset, r.watermark))
			}
		}
	}
	return nil
}

// readBeginInfo reads the segment's begin record. It returns false if the segment was prepared but no write to it
// became durable.
func (sc *scanner) readBeginInfo() (beginInfo, bool, error) {
	r, ok, err := sc.record(segmentHeaderSize)
	if err != nil {
		return beginInfo{}, false, err
	}
	if !ok {
		return beginInfo{}, false, sc.checkTornTail(segmentHeaderSize)
	}
	b, ok := decodeBeginInfo(r.payload)
	if r.kind != kindBegin || !ok {
		return beginInfo{}, false, sc.segment.damage(segmentHeaderSize, "the segment's first record is not a begin record")
	}
	return b, true, nil
}
