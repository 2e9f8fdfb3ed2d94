package peer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

var errFrame = errors.New("malformed frame on a compressed connection")

// frameReader reads the frames of a compressed connection. A read that has timed out can be repeated.
type frameReader struct {
	from *bufio.Reader
	turn chan struct{} // held during Read; guards the other fields

	isPlain   bool // the current frame
	remaining int  // bytes of its data that have not been returned
	missing   int  // bytes of its payload that have not arrived, unless it is plain
	payload   payloadReader
	stream    *zstd.Decoder // nil outside a stream; it runs no goroutine
	err       error         // the peer has violated the protocol
}

// payloadReader passes the payload of one frame after the other to the decoder, which therefore never waits for the connection.
type payloadReader struct {
	buffer []byte
	offset int
}

func (r *payloadReader) Read(p []byte) (int, error) {
	if r.offset == len(r.buffer) {
		return 0, io.ErrUnexpectedEOF
	}
	n := copy(p, r.buffer[r.offset:])
	r.offset += n
	return n, nil
}

func newFrameReader(from io.Reader) *frameReader {
	return &frameReader{from: bufio.NewReader(from), turn: make(chan struct{}, 1)}
}

func (r *frameReader) Read(p []byte) (n int, err error) {
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	if len(p) == 0 || r.err != nil {
		return 0, r.err
	}
	if r.remaining == 0 {
		if err := r.readHeader(); err != nil {
			return 0, err
		}
	}
	p = p[:min(len(p), r.remaining)]
	if r.isPlain {
		n, err = r.from.Read(p)
	} else if err = r.readPayload(); err == nil {
		n, err = r.decode(p)
	}
	if r.remaining -= n; errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// readHeader begins the next frame. It consumes nothing unless the whole header has arrived.
func (r *frameReader) readHeader() error {
	header, end, err := r.peekUvarint(0)
	if err != nil {
		return err
	}
	kind, size, payloadSize := int(header&(1<<frameKindBits-1)), header>>frameKindBits, uint64(0)
	isPlain := kind == framePlain || kind == frameEnds
	if !isPlain {
		if payloadSize, end, err = r.peekUvarint(end); err != nil {
			return err
		}
	}
	withinLimits := size > 0 && size <= maxFrameData && payloadSize <= maxFramePayload
	isExpected := kind != frameContinues || r.stream != nil
	if !withinLimits || !isExpected || r.payload.offset < len(r.payload.buffer) {
		r.err = errFrame
		return r.err
	}
	_, _ = r.from.Discard(end) // the bytes are buffered
	r.isPlain, r.remaining, r.missing = isPlain, int(size), int(payloadSize)
	r.payload = payloadReader{buffer: slices.Grow(r.payload.buffer[:0], r.missing)}
	switch kind {
	case frameBegins:
		r.err = r.beginStream()
	case frameEnds:
		r.endStream()
	}
	return r.err
}

// peekUvarint decodes the integer at an offset of the unread input, and returns the offset after it.
func (r *frameReader) peekUvarint(offset int) (v uint64, end int, err error) {
	for end = offset + 1; end <= offset+binary.MaxVarintLen32; end++ {
		b, err := r.from.Peek(end)
		if err != nil {
			return 0, 0, err
		}
		if v, n := binary.Uvarint(b[offset:]); n > 0 {
			return v, end, nil
		}
	}
	r.err = errFrame
	return 0, 0, r.err
}

var unusedDecoders sync.Pool

func (r *frameReader) endStream() {
	if r.stream != nil && r.stream.Reset(nil) == nil {
		unusedDecoders.Put(r.stream)
	}
	r.stream, r.payload = nil, payloadReader{}
}

func (r *frameReader) beginStream() (err error) {
	if r.stream == nil {
		r.stream, _ = unusedDecoders.Get().(*zstd.Decoder)
	}
	if r.stream != nil {
		return r.stream.Reset(&r.payload)
	}
	r.stream, err = zstd.NewReader(&r.payload, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
		zstd.WithDecoderMaxWindow(windowSize), zstd.IgnoreChecksum(true))
	return err
}

// readPayload waits for the rest of the current frame.
func (r *frameReader) readPayload() error {
	for r.missing > 0 {
		b := r.payload.buffer
		n, err := r.from.Read(b[len(b) : len(b)+r.missing])
		r.payload.buffer, r.missing = b[:len(b)+n], r.missing-n
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *frameReader) decode(p []byte) (int, error) {
	n, err := r.stream.Read(p)
	if err != nil {
		r.err = fmt.Errorf("%w: %w", errFrame, err)
	}
	return n, r.err
}
