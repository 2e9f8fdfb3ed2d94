package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
)

// window is a sliding buffer over an input stream. The buffer grows only as bytes arrive, so a corrupt length cannot cause a large
// allocation. Its methods return io.ErrUnexpectedEOF if the stream ends early.
type window struct {
	in        io.Reader
	buf       []byte
	pinStart  int    // while pinned, fill retains the bytes from this index on
	pos       int    // index in buf of the next byte to read
	end       int    // index in buf after the last valid byte
	discarded uint64 // number of bytes of the stream that precede buf
	pinned    bool

	crcPos int // crc covers the stream up to this index in buf
	crc    uint64
}

// windowBytes is the normal size of a window's buffer, to which it shrinks again after a large string.
const windowBytes = 256 << 10

func newWindow(in io.Reader) *window {
	return &window{in: in, buf: make([]byte, windowBytes), crc: ^uint64(0)}
}

// windowOver returns a window that reads b, without modifying it.
func windowOver(b []byte) *window { return &window{buf: b, end: len(b)} }

// offset returns the number of bytes consumed.
func (w *window) offset() uint64 { return w.discarded + uint64(w.pos) }

// checksum returns the checksum of all bytes consumed.
func (w *window) checksum() uint64 {
	w.crc = crc64.Update(w.crc, crcTable, w.buf[w.crcPos:w.pos])
	w.crcPos = w.pos
	return ^w.crc
}

// pin retains the bytes that are consumed from now on, as w.buf[w.pinStart:w.pos], until unpin is called.
func (w *window) pin() { w.pinStart, w.pinned = w.pos, true }

// unpin lets the next fill discard the pinned bytes.
func (w *window) unpin() { w.pinned = false }

// fill reads at least one more byte from the stream. It discards the consumed bytes that are not pinned, and may resize the buffer,
// so it invalidates all slices of and indexes into w.buf that the caller holds.
func (w *window) fill() error {
	if w.in == nil {
		return io.ErrUnexpectedEOF
	}
	w.checksum()
	from := w.pos
	if w.pinned {
		from = w.pinStart
	}
	buffered := w.end - from
	dst := w.buf
	switch {
	case buffered > len(w.buf)/2:
		dst = make([]byte, 2*len(w.buf))
	case len(w.buf) > windowBytes && buffered < windowBytes/2:
		dst = make([]byte, windowBytes)
	}
	copy(dst, w.buf[from:w.end])
	w.buf = dst
	w.discarded += uint64(from)
	w.pinStart, w.pos, w.end, w.crcPos = 0, w.pos-from, buffered, w.pos-from
	for range 100 { // a reader may return no data and no error, but not forever
		n, err := w.in.Read(w.buf[w.end:])
		w.end += n
		switch {
		case n > 0:
			return nil
		case errors.Is(err, io.EOF):
			return io.ErrUnexpectedEOF
		case err != nil:
			return err
		}
	}
	return io.ErrNoProgress
}

// take consumes and returns the next n bytes, where n is small. They are valid until the next read.
func (w *window) take(n int) ([]byte, error) {
	for w.end-w.pos < n {
		if err := w.fill(); err != nil {
			return nil, err
		}
	}
	w.pos += n
	return w.buf[w.pos-n : w.pos], nil
}

// skip consumes n bytes.
func (w *window) skip(n uint64) error {
	for uint64(w.end-w.pos) < n {
		n -= uint64(w.end - w.pos)
		w.pos = w.end
		if err := w.fill(); err != nil {
			return err
		}
	}
	w.pos += int(n)
	return nil
}

// readLength is like reader.readLength.
func (w *window) readLength() (n uint64, special bool, err error) {
	first, err := w.take(1)
	if err != nil {
		return 0, false, err
	}
	c := first[0]
	switch {
	case c&lenFormMask == len6:
		return uint64(c), false, nil
	case c&lenFormMask == lenSpecial:
		return uint64(c &^ lenFormMask), true, nil
	case c&lenFormMask == len14:
		next, err := w.take(1)
		if err != nil {
			return 0, false, err
		}
		return uint64(c&^lenFormMask)<<8 | uint64(next[0]), false, nil
	case c == len32:
		b, err := w.take(4)
		if err != nil {
			return 0, false, err
		}
		return uint64(binary.BigEndian.Uint32(b)), false, nil
	case c == len64:
		b, err := w.take(8)
		if err != nil {
			return 0, false, err
		}
		return binary.BigEndian.Uint64(b), false, nil
	}
	return 0, false, fmt.Errorf("%w: bad length", ErrFormat)
}

// readNumber reads an integer that is encoded as a length. It rejects the special forms of a string.
func (w *window) readNumber() (uint64, error) {
	n, special, err := w.readLength()
	if err == nil && special {
		err = fmt.Errorf("%w: bad length", ErrFormat)
	}
	return n, err
}

// skipString consumes a string in any form, without decoding it.
func (w *window) skipString() error {
	n, special, err := w.readLength()
	switch {
	case err != nil:
		return err
	case special && n <= formInt32:
		return w.skip(1 << n)
	case special && n != formLZF:
		return fmt.Errorf("%w: unknown string encoding %d", ErrFormat, n)
	case special:
		if n, err = w.readNumber(); err != nil {
			return err
		}
		if _, err = w.readNumber(); err != nil {
			return err
		}
	}
	if n > MaxString {
		return fmt.Errorf("%w: a string of %d bytes exceeds the size limit", ErrFormat, n)
	}
	return w.skip(n)
}

// readStringInto reads a string in any form, and appends it to dst.
func (w *window) readStringInto(dst []byte) ([]byte, error) {
	w.pin()
	defer w.unpin()
	if err := w.skipString(); err != nil {
		return dst, err
	}
	r := reader{b: w.buf[w.pinStart:w.pos]}
	s, err := r.readString()
	return append(dst, s...), err
}

// readShortString returns a copy of the next string. If the string is longer than limit, it is skipped and fits is false.
func (w *window) readShortString(limit int) (s []byte, fits bool, err error) {
	w.pin()
	defer w.unpin()
	stored, special, err := w.readLength()
	size := stored
	switch {
	case err != nil || !special:
	case stored <= formInt32:
		stored = 1 << stored
	case stored != formLZF:
		err = fmt.Errorf("%w: unknown string encoding %d", ErrFormat, stored)
	default:
		if stored, err = w.readNumber(); err == nil {
			size, err = w.readNumber()
		}
	}
	if err != nil {
		return nil, false, err
	}
	if max(stored, size) > uint64(limit) {
		w.unpin()
		return nil, false, w.skip(stored)
	}
	if err := w.skip(stored); err != nil {
		return nil, false, err
	}
	r := reader{b: w.buf[w.pinStart:w.pos]}
	s, err = r.readString()
	return bytes.Clone(s), err == nil, err
}
