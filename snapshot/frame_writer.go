package snapshot

import (
	"encoding/binary"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

const (
	// maxCompressors limits the frames that are compressed concurrently. One reader of a store cannot feed more.
	maxCompressors = 4

	// Compression takes several times the CPU time of reading a store. It continues while it saves a sixth of the payload,
	// or a sixteenth for a backup that does not compete with clients.
	savingDivisor       = 6
	backupSavingDivisor = 16
	// maxSkippedFrames is the largest number of frames that stay uncompressed after one has saved too little.
	maxSkippedFrames = 32
)

// pacedWriter is an optional interface of the destination of a Pinned.
type pacedWriter interface {
	// HasSpareCPUs reports whether compression may use other CPUs than the caller's now.
	HasSpareCPUs() bool
	// Step is called between the parts of the work on one frame, and may sleep.
	Step()
}

// frameWriter compresses frames, and writes them in order. Only the caller's goroutine writes to w.
type frameWriter struct {
	w      io.Writer
	number uint64
	cpus   pacedWriter // if it is nil, each frame is written at once; otherwise the owner must call abandon in the end

	pending, free []*outgoingFrame

	isBackup bool
	failures int // consecutive samples that saved too little
	skip     int // frames that will not be compressed
}

// outgoingFrame is a frame that has not been written yet, with reusable memory.
type outgoingFrame struct {
	encoded     []byte // the header, without the compressed size and the checksum, and the zstd frame
	raw         []byte // a copy of the payload, for another goroutine
	isSample    bool   // it is a compressed frame of records
	encoder     *zstd.Encoder
	compressing sync.WaitGroup
}

func newFrameWriter(w io.Writer, version byte) (*frameWriter, error) {
	if _, err := w.Write(append([]byte(magic), version)); err != nil {
		return nil, err
	}
	return &frameWriter{w: w, isBackup: isCompact(version)}, nil
}

// write writes a payload of the given kind, split into as many frames as needed.
func (f *frameWriter) write(kind byte, raw []byte) error {
	for len(raw) > targetPayloadSize {
		if err := f.writeFrame(kind|flagContinued, raw[:targetPayloadSize]); err != nil {
			return err
		}
		raw = raw[targetPayloadSize:]
	}
	return f.writeFrame(kind, raw)
}

// writeFrame adds raw as one frame, and does not retain it. Only frames of records may still be pending afterwards.
func (f *frameWriter) writeFrame(kind byte, raw []byte) error {
	frame, err := f.appendFrame()
	if err != nil {
		return err
	}
	frame.encoded = append(frame.encoded[:0], make([]byte, frameHeaderSize)...)
	frame.encoded[0] = kind
	binary.LittleEndian.PutUint32(frame.encoded[1:], uint32(len(raw)))
	hasRecords := kind&^flagContinued == kindRecords
	frame.isSample = hasRecords && f.skip == 0
	switch {
	case hasRecords && f.skip > 0:
		f.skip--
		frame.encoded = appendUncompressed(frame.encoded, raw)
	case hasRecords && f.failures == 0 && f.cpus != nil && f.cpus.HasSpareCPUs():
		frame.raw = append(frame.raw[:0], raw...)
		frame.compressing.Go(func() { frame.compress(frame.raw) })
		return f.writePending(maxCompressors - 1)
	default:
		f.step()
		frame.compress(raw)
	}
	return f.writePending(0)
}

func (f *frameWriter) step() {
	if f.cpus != nil {
		f.cpus.Step()
	}
}

func (frame *outgoingFrame) compress(raw []byte) {
	frame.encoded = frame.encoder.EncodeAll(raw, frame.encoded)
}

// appendFrame adds an unused frame to the pending ones, and returns it.
func (f *frameWriter) appendFrame() (frame *outgoingFrame, err error) {
	if last := len(f.free) - 1; last >= 0 {
		frame, f.free = f.free[last], f.free[:last]
	} else {
		frame = new(outgoingFrame)
		if frame.encoder, err = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithEncoderCRC(false), zstd.WithWindowSize(targetPayloadSize)); err != nil {
			return nil, err
		}
	}
	f.pending = append(f.pending, frame)
	return frame, nil
}

// writePending writes all pending frames but the last keep.
func (f *frameWriter) writePending(keep int) error {
	for len(f.pending) > keep {
		frame := f.pending[0]
		frame.compressing.Wait()
		f.pending, f.free = slices.Delete(f.pending, 0, 1), append(f.free, frame)
		header, compressed := frame.encoded[:frameHeaderSize], frame.encoded[frameHeaderSize:]
		if frame.isSample {
			f.noteSaving(int(binary.LittleEndian.Uint32(header[1:])), len(compressed))
		}
		binary.LittleEndian.PutUint32(header[5:], uint32(len(compressed)))
		binary.LittleEndian.PutUint32(header[9:], frameChecksum(f.number, header, compressed))
		f.number++
		if _, err := f.w.Write(frame.encoded); err != nil {
			return err
		}
	}
	return nil
}

// noteSaving decides from the sizes of a compressed frame how many frames stay uncompressed. The number grows slowly, so that
// a few incompressible values do not affect the data around them.
func (f *frameWriter) noteSaving(raw, compressed int) {
	divisor := savingDivisor
	if f.isBackup && (f.cpus == nil || f.cpus.HasSpareCPUs()) {
		divisor = backupSavingDivisor
	}
	if compressed <= raw-raw/divisor {
		f.skip, f.failures = 0, 0
		return
	}
	f.failures++
	f.skip = min(f.failures-1, maxSkippedFrames)
}

// abandon waits for the compression of the frames that an error has left pending.
func (f *frameWriter) abandon() {
	for _, frame := range f.pending {
		frame.compressing.Wait()
	}
}

// appendUncompressed appends a zstd frame with one raw block (RFC 8878), which holds at most 128 KiB.
func appendUncompressed(b, raw []byte) []byte {
	const (
		zstdMagic  = 0xfd2fb528
		descriptor = 0xa0 // a single segment, whose size follows in 4 bytes
		lastBlock  = 1
	)
	b = append(binary.LittleEndian.AppendUint32(b, zstdMagic), descriptor)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(raw)))
	block := len(raw)<<3 | lastBlock
	return append(append(b, byte(block), byte(block>>8), byte(block>>16)), raw...)
}
