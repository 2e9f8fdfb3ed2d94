package peer

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/bits"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// maxEncoders limits the memory of an endpoint's encoders. The busiest connections share them.
	maxEncoders = 16
	// A connection takes an unowned encoder once it has sent claimBytes without one, and after takeOverBytes the one that has
	// been idle longest.
	claimBytes    = 2 << 10
	takeOverBytes = 32 << 10

	// After a frame of at least minJudgedFrame bytes has shrunk by less than a quarter, the next skippedFrames such frames
	// are sent plain.
	minJudgedFrame = 4 << 10
	skippedFrames  = 16

	// maxWriteBytes is the size from which the frames of a Write are sent before it has ended.
	maxWriteBytes = 256 << 10
)

// encoder is a Zstandard stream, which belongs to one connection at a time.
type encoder struct {
	stream zstdWriter // nil until its first use
	out    bytes.Buffer
	owner  *frameWriter // guarded by encoderPool.mu
}

// zstdWriter is a *zstd.Encoder. That has fields of generic types, whose cost package kv explains.
type zstdWriter interface {
	io.Writer
	Flush() error
	Reset(io.Writer)
}

// encoderPool has the encoders of an endpoint.
type encoderPool struct {
	mu struct {
		lock.Leaf
		idle  []*encoder // least recently used first
		count int        // including those in use
	}
}

// acquire returns the encoder that has w's stream. If there is none, it may return another one, depending on the bytes
// that w has sent without. Otherwise it returns nil.
func (p *encoderPool) acquire(w *frameWriter, unencoded int) (e *encoder, continues bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.mu.idle, func(e *encoder) bool { return e.owner == w })
	continues = i >= 0
	switch {
	case continues:
	case unencoded < claimBytes:
		return nil, false
	case len(p.mu.idle) > 0 && p.mu.idle[0].owner == nil:
		i = 0
	case p.mu.count < maxEncoders:
		p.mu.count++
		return &encoder{owner: w}, false
	case len(p.mu.idle) > 0 && unencoded >= takeOverBytes:
		i = 0
	default:
		return nil, false
	}
	e = p.mu.idle[i]
	e.owner = w
	p.mu.idle = slices.Delete(p.mu.idle, i, i+1)
	return e, continues
}

func (p *encoderPool) release(e *encoder) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.idle = append(p.mu.idle, e)
}

// forget makes the encoder of a closed connection the next to be claimed.
func (p *encoderPool) forget(w *frameWriter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.mu.idle, func(e *encoder) bool { return e.owner == w }); i >= 0 {
		e := p.mu.idle[i]
		e.owner = nil
		p.mu.idle = slices.Insert(slices.Delete(p.mu.idle, i, i+1), 0, e)
	}
}

// encode returns the next blocks of the stream, which are valid until the encoder is released.
func (e *encoder) encode(data []byte, continues bool) (blocks []byte, err error) {
	e.out.Reset()
	if e.stream == nil {
		stream, err := zstd.NewWriter(&e.out, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(windowSize),
			zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
		if err != nil {
			return nil, err
		}
		e.stream = stream
	} else if !continues {
		e.stream.Reset(&e.out)
	}
	if _, err = e.stream.Write(data); err == nil {
		err = e.stream.Flush()
	}
	return e.out.Bytes(), err
}

// frameWriter writes the frames of a compressed connection. As with TLS, it cannot be used again after a write has failed or timed out.
type frameWriter struct {
	to       io.Writer
	encoders *encoderPool

	hasStream bool // the other end has a decoder
	unencoded int  // bytes that were sent plain for lack of an encoder
	skip      int  // see skippedFrames
	err       error
}

func newFrameWriter(to io.Writer, encoders *encoderPool) *frameWriter {
	return &frameWriter{to: to, encoders: encoders}
}

var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Write sends all of p before it returns, so compression delays no message. Conn serializes the calls.
func (w *frameWriter) Write(p []byte) (n int, err error) {
	buffer := frameBuffers.Get().(*[]byte)
	defer frameBuffers.Put(buffer)
	for n < len(p) && w.err == nil {
		frames, end := (*buffer)[:0], n
		for end < len(p) && len(frames) < maxWriteBytes && w.err == nil {
			data := p[end:min(end+maxFrameData, len(p))]
			frames, w.err = w.appendFrame(frames, data)
			end += len(data)
		}
		if *buffer = frames; w.err == nil {
			_, w.err = w.to.Write(frames)
		}
		if w.err == nil {
			n = end
		}
	}
	return n, w.err
}

func (w *frameWriter) appendFrame(b, data []byte) ([]byte, error) {
	e, continues := w.encoderFor(data)
	if e == nil {
		kind := framePlain
		if w.hasStream && w.unencoded > 0 { // another connection has taken the encoder
			kind, w.hasStream = frameEnds, false
		}
		return append(appendFrameHeader(b, kind, len(data)), data...), nil
	}
	defer w.encoders.release(e)
	blocks, err := e.encode(data, continues)
	if len(data) >= minJudgedFrame && len(blocks) > len(data)*3/4 {
		w.skip = skippedFrames
	}
	kind := frameBegins
	if continues {
		kind = frameContinues
	}
	b = binary.AppendUvarint(appendFrameHeader(b, kind, len(data)), uint64(len(blocks)))
	return append(b, blocks...), err
}

func appendFrameHeader(b []byte, kind, size int) []byte {
	return binary.AppendUvarint(b, uint64(size<<frameKindBits|kind))
}

// encoderFor acquires an encoder for the data of a frame, or returns nil if the frame is sent plain.
func (w *frameWriter) encoderFor(data []byte) (e *encoder, continues bool) {
	if looksRandom(data) {
		return nil, false
	}
	if w.skip > 0 && len(data) >= minJudgedFrame {
		w.skip--
		return nil, false
	}
	w.unencoded += len(data)
	if e, continues = w.encoders.acquire(w, w.unencoded); e != nil {
		w.unencoded, w.hasStream = 0, true
	}
	return e, continues
}

// looksRandom reports whether a sample of the data has as many different bytes as compressed or encrypted data would.
func looksRandom(data []byte) bool {
	const samples, minDistinct = 512, 200 // random bytes give about 221, and text fewer than 100
	if len(data) < samples {
		return false
	}
	var seen [4]uint64
	for i := range samples {
		c := data[i*len(data)/samples]
		seen[c/64] |= 1 << (c % 64)
	}
	distinct := 0
	for _, word := range seen {
		distinct += bits.OnesCount64(word)
	}
	return distinct >= minDistinct
}
