package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
)

// window is a stretch of a stream that is read front to back. Its buffer grows only as bytes arrive, so a false length costs nothing.
// A stream that ends too early is io.ErrUnexpectedEOF.
type window struct {
	in     io.Reader
	buf    []byte
	kept   int    // from here on bytes stay, as long as keeps is set
	at     int    // what is read next
	end    int    // what has come
	before uint64 // bytes of the stream before buf
	keeps  bool

	summed int // the checksum has what is before
	sum    uint64
}

// windowBytes is how much is read at a time, and what a window keeps of a buffer that a large string has made larger.
const windowBytes = 256 << 10

func newWindow(in io.Reader) *window {
	return &window{in: in, buf: make([]byte, windowBytes), sum: ^uint64(0)}
}

// windowOver is a window on bytes in memory, which it does not change.
func windowOver(b []byte) *window { return &window{buf: b, end: len(b)} }

// offset is how many bytes have been read.
func (w *window) offset() uint64 { return w.before + uint64(w.at) }

// checksum is that of all bytes read.
func (w *window) checksum() uint64 {
	w.sum = crc64.Update(w.sum, jones, w.buf[w.summed:w.at])
	w.summed = w.at
	return ^w.sum
}

// keep has what is read from now on stay, until let.
func (w *window) keep() { w.kept, w.keeps = w.at, true }

// let gives up what was kept.
func (w *window) let() { w.keeps = false }

// more reads on. Places in buf change.
func (w *window) more() error {
	if w.in == nil {
		return io.ErrUnexpectedEOF
	}
	w.checksum()
	from := w.at
	if w.keeps {
		from = w.kept
	}
	have := w.end - from
	into := w.buf
	switch {
	case have > len(w.buf)/2:
		into = make([]byte, 2*len(w.buf))
	case len(w.buf) > windowBytes && have < windowBytes/2:
		into = make([]byte, windowBytes)
	}
	copy(into, w.buf[from:w.end])
	w.buf = into
	w.before += uint64(from)
	w.kept, w.at, w.end, w.summed = 0, w.at-from, have, w.at-from
	for range 100 { // a reader may return nothing, but not forever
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

// take returns the next n bytes, few of them. They are valid until anything else is read.
func (w *window) take(n int) ([]byte, error) {
	for w.end-w.at < n {
		if err := w.more(); err != nil {
			return nil, err
		}
	}
	w.at += n
	return w.buf[w.at-n : w.at], nil
}

// pass goes over n bytes.
func (w *window) pass(n uint64) error {
	for uint64(w.end-w.at) < n {
		n -= uint64(w.end - w.at)
		w.at = w.end
		if err := w.more(); err != nil {
			return err
		}
	}
	w.at += int(n)
	return nil
}

// length reads a length, as reader.length does.
func (w *window) length() (n uint64, special bool, err error) {
	first, err := w.take(1)
	if err != nil {
		return 0, false, err
	}
	c := first[0]
	switch {
	case c&lenForm == len6:
		return uint64(c), false, nil
	case c&lenForm == lenSpecial:
		return uint64(c &^ lenForm), true, nil
	case c&lenForm == len14:
		next, err := w.take(1)
		if err != nil {
			return 0, false, err
		}
		return uint64(c&^lenForm)<<8 | uint64(next[0]), false, nil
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

// number reads a length that is no special form.
func (w *window) number() (uint64, error) {
	n, special, err := w.length()
	if err == nil && special {
		err = fmt.Errorf("%w: bad length", ErrFormat)
	}
	return n, err
}

// passString goes over a string in any form.
func (w *window) passString() error {
	n, special, err := w.length()
	switch {
	case err != nil:
		return err
	case special && n <= formInt32:
		return w.pass(1 << n)
	case special && n != formLZF:
		return fmt.Errorf("%w: string form %d", ErrFormat, n)
	case special:
		if n, err = w.number(); err != nil {
			return err
		}
		if _, err = w.number(); err != nil {
			return err
		}
	}
	if n > MaxString {
		return fmt.Errorf("%w: a string of %d bytes", ErrFormat, n)
	}
	return w.pass(n)
}

// str appends a string to dst.
func (w *window) str(dst []byte) ([]byte, error) {
	w.keep()
	defer w.let()
	if err := w.passString(); err != nil {
		return dst, err
	}
	r := reader{b: w.buf[w.kept:w.at]}
	s, err := r.str()
	return append(dst, s...), err
}

// shortString returns a copy of the next string. If the string is longer than limit, it is skipped and fits is false.
func (w *window) shortString(limit int) (s []byte, fits bool, err error) {
	w.keep()
	defer w.let()
	stored, special, err := w.length()
	size := stored
	switch {
	case err != nil || !special:
	case stored <= formInt32:
		stored = 1 << stored
	case stored != formLZF:
		err = fmt.Errorf("%w: string form %d", ErrFormat, stored)
	default:
		if stored, err = w.number(); err == nil {
			size, err = w.number()
		}
	}
	if err != nil {
		return nil, false, err
	}
	if max(stored, size) > uint64(limit) {
		w.let()
		return nil, false, w.pass(stored)
	}
	if err := w.pass(stored); err != nil {
		return nil, false, err
	}
	r := reader{b: w.buf[w.kept:w.at]}
	s, err = r.str()
	return bytes.Clone(s), err == nil, err
}
