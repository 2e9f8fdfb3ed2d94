package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/zstd"
)

// ErrCorrupt is wrapped by every error for a corrupt or truncated stream.
var ErrCorrupt = errors.New("snapshot is damaged")

// ErrSourceDamaged is wrapped by the error for a stream whose writer has met damage in its store.
var ErrSourceDamaged = errors.New("the node that sends the snapshot cannot read its data")

const (
	magic = "LARDSNAP"

	// Versions of the stream.
	plain   = 1
	compact = 2

	kindHeader  = 1
	kindRecords = 2
	kindTrailer = 3
	kindDamage  = 4
	goesOn      = 0x80

	frameHead = 1 + 4 + 4 + 4
	maxRaw    = 1 << 20         // maximum payload of a frame in bytes
	frameSize = 64 << 10        // payload size when writing; small, because compressing a frame occupies a CPU
	maxPacked = maxRaw + 64<<10 // incompressible data grows slightly
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// check returns a frame's checksum. It covers the frame's number, so reordered or missing frames are detected.
func check(number uint64, head, packed []byte) uint32 {
	sum := crc32.Checksum(binary.LittleEndian.AppendUint64(nil, number), castagnoli)
	sum = crc32.Update(sum, castagnoli, head[:frameHead-4])
	return crc32.Update(sum, castagnoli, packed)
}

// frameWriter writes frames.
type frameWriter struct {
	w       io.Writer
	encoder *zstd.Encoder
	number  uint64
	out     []byte
}

func newFrameWriter(w io.Writer, version byte) (*frameWriter, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithEncoderCRC(false), zstd.WithWindowSize(frameSize))
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(append([]byte(magic), version)); err != nil {
		return nil, err
	}
	return &frameWriter{w: w, encoder: encoder}, nil
}

// write writes a payload of the given kind, split into as many frames as needed.
func (f *frameWriter) write(kind byte, raw []byte) error {
	for len(raw) > frameSize {
		if err := f.frame(kind|goesOn, raw[:frameSize]); err != nil {
			return err
		}
		raw = raw[frameSize:]
	}
	return f.frame(kind, raw)
}

func (f *frameWriter) frame(kind byte, raw []byte) error {
	f.out = append(f.out[:0], make([]byte, frameHead)...)
	f.out = f.encoder.EncodeAll(raw, f.out)
	head, packed := f.out[:frameHead], f.out[frameHead:]
	head[0] = kind
	binary.LittleEndian.PutUint32(head[1:], uint32(len(raw)))
	binary.LittleEndian.PutUint32(head[5:], uint32(len(packed)))
	binary.LittleEndian.PutUint32(head[9:], check(f.number, head, packed))
	f.number++
	_, err := f.w.Write(f.out)
	return err
}

// frameReader reads frames.
type frameReader struct {
	r       io.Reader
	version byte
	decoder *zstd.Decoder
	number  uint64
	head    [frameHead]byte
	packed  []byte
	raw     []byte
	copy    io.Writer // receives each verified frame; may be nil
}

func newFrameReader(r io.Reader, to io.Writer) (*frameReader, error) {
	var opening [len(magic) + 1]byte
	if _, err := io.ReadFull(r, opening[:]); err != nil {
		return nil, cutOff(err)
	}
	if string(opening[:4]) == "age-" {
		return nil, fmt.Errorf("%w: it is encrypted: decrypt it with age --decrypt first", ErrCorrupt)
	}
	if string(opening[:len(magic)]) != magic {
		return nil, fmt.Errorf("%w: it is not in the snapshot format", ErrCorrupt)
	}
	version := opening[len(magic)]
	if version != plain && version != compact {
		return nil, fmt.Errorf("the snapshot has format version %d, but this release supports only %d and %d: use the release that wrote it", version, plain, compact)
	}
	if to != nil {
		if _, err := to.Write(opening[:]); err != nil {
			return nil, err
		}
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxRaw),
		zstd.WithDecoderMaxWindow(maxRaw))
	if err != nil {
		return nil, err
	}
	return &frameReader{r: r, version: version, decoder: decoder, copy: to}, nil
}

// next reads one frame; raw is valid until the next call.
func (f *frameReader) next() (kind byte, raw []byte, err error) {
	if _, err := io.ReadFull(f.r, f.head[:]); err != nil {
		return 0, nil, cutOff(err)
	}
	rawSize, packedSize := binary.LittleEndian.Uint32(f.head[1:]), binary.LittleEndian.Uint32(f.head[5:])
	if rawSize > maxRaw || packedSize > maxPacked {
		return 0, nil, fmt.Errorf("%w: frame %d is too large: %d bytes, %d compressed", ErrCorrupt, f.number, rawSize, packedSize)
	}
	if size := frameHead + int(packedSize); cap(f.packed) < size {
		f.packed = make([]byte, size)
	}
	whole := f.packed[:frameHead+packedSize]
	packed := whole[copy(whole, f.head[:]):]
	if _, err := io.ReadFull(f.r, packed); err != nil {
		return 0, nil, cutOff(err)
	}
	if check(f.number, f.head[:], packed) != binary.LittleEndian.Uint32(f.head[9:]) {
		return 0, nil, fmt.Errorf("%w: the checksum of frame %d does not match", ErrCorrupt, f.number)
	}
	f.raw, err = f.decoder.DecodeAll(packed, f.raw[:0])
	if err != nil || len(f.raw) != int(rawSize) {
		return 0, nil, fmt.Errorf("%w: frame %d holds %d bytes instead of %d: %v", ErrCorrupt, f.number, len(f.raw), rawSize, err)
	}
	f.number++
	if f.copy != nil {
		if _, err := f.copy.Write(whole); err != nil {
			return 0, nil, err
		}
	}
	return f.head[0], f.raw, nil
}

func (f *frameReader) close() { f.decoder.Close() }

// cutOff converts an EOF into an error for a truncated snapshot, and returns other errors unchanged.
func cutOff(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: it is truncated: %w", ErrCorrupt, io.ErrUnexpectedEOF)
	}
	return err
}
