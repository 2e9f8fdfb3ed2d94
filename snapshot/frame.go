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

// ErrSourceDamaged is wrapped by the error for a stream whose writer found corruption in its store.
var ErrSourceDamaged = errors.New("the node that sends the snapshot cannot read its data")

const (
	magic = "LARDSNAP"

	// Versions of the stream.
	versionPlain   = 1
	versionCompact = 2
	// stampsOffset is added to the version if the records have stamps.
	stampsOffset = 2
	maxVersion   = versionCompact + stampsOffset

	kindHeader    = 1
	kindRecords   = 2
	kindTrailer   = 3
	kindDamage    = 4
	flagContinued = 0x80

	frameHeaderSize   = 1 + 4 + 4 + 4
	maxPayloadSize    = 1 << 20                 // maximum payload of a frame in bytes
	targetPayloadSize = 64 << 10                // payload size when writing; small, because compressing a frame occupies a CPU
	maxCompressedSize = maxPayloadSize + 64<<10 // incompressible data grows slightly
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func isCompact(version byte) bool {
	return version == versionCompact || version == versionCompact+stampsOffset
}

func hasStamps(version byte) bool { return version > versionCompact }

// frameChecksum returns a frame's checksum. It covers the frame's number, so reordered or missing frames are detected.
func frameChecksum(number uint64, header, compressed []byte) uint32 {
	sum := crc32.Checksum(binary.LittleEndian.AppendUint64(nil, number), castagnoli)
	sum = crc32.Update(sum, castagnoli, header[:frameHeaderSize-4])
	return crc32.Update(sum, castagnoli, compressed)
}

// frameReader reads frames.
type frameReader struct {
	r        io.Reader
	version  byte
	decoder  *zstd.Decoder
	number   uint64
	header   [frameHeaderSize]byte
	frameBuf []byte
	raw      []byte
	copyTo   io.Writer // receives each verified frame; may be nil
}

// newFrameReader reads and checks the magic and the version. If to is not nil, it receives a copy of the stream.
func newFrameReader(r io.Reader, to io.Writer) (*frameReader, error) {
	var preamble [len(magic) + 1]byte
	if _, err := io.ReadFull(r, preamble[:]); err != nil {
		return nil, wrapTruncated(err)
	}
	if string(preamble[:4]) == "age-" {
		return nil, fmt.Errorf("%w: it is encrypted: decrypt it with age --decrypt first", ErrCorrupt)
	}
	if string(preamble[:len(magic)]) != magic {
		return nil, fmt.Errorf("%w: it is not in the snapshot format", ErrCorrupt)
	}
	version := preamble[len(magic)]
	if version < versionPlain || version > maxVersion {
		return nil, fmt.Errorf("the snapshot has format version %d, but this release supports only %d to %d: use the release that wrote it", version, versionPlain, maxVersion)
	}
	if to != nil {
		if _, err := to.Write(preamble[:]); err != nil {
			return nil, err
		}
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxPayloadSize),
		zstd.WithDecoderMaxWindow(maxPayloadSize))
	if err != nil {
		return nil, err
	}
	return &frameReader{r: r, version: version, decoder: decoder, copyTo: to}, nil
}

// next reads one frame; raw is valid until the next call.
func (f *frameReader) next() (kind byte, raw []byte, err error) {
	if _, err := io.ReadFull(f.r, f.header[:]); err != nil {
		return 0, nil, wrapTruncated(err)
	}
	rawSize, compressedSize := binary.LittleEndian.Uint32(f.header[1:]), binary.LittleEndian.Uint32(f.header[5:])
	if rawSize > maxPayloadSize || compressedSize > maxCompressedSize {
		return 0, nil, fmt.Errorf("%w: frame %d is too large: %d bytes, %d compressed", ErrCorrupt, f.number, rawSize, compressedSize)
	}
	if size := frameHeaderSize + int(compressedSize); cap(f.frameBuf) < size {
		f.frameBuf = make([]byte, size)
	}
	frame := f.frameBuf[:frameHeaderSize+compressedSize]
	compressed := frame[copy(frame, f.header[:]):]
	if _, err := io.ReadFull(f.r, compressed); err != nil {
		return 0, nil, wrapTruncated(err)
	}
	if frameChecksum(f.number, f.header[:], compressed) != binary.LittleEndian.Uint32(f.header[9:]) {
		return 0, nil, fmt.Errorf("%w: the checksum of frame %d does not match", ErrCorrupt, f.number)
	}
	f.raw, err = f.decoder.DecodeAll(compressed, f.raw[:0])
	if err != nil || len(f.raw) != int(rawSize) {
		return 0, nil, fmt.Errorf("%w: frame %d holds %d bytes instead of %d: %v", ErrCorrupt, f.number, len(f.raw), rawSize, err)
	}
	f.number++
	if f.copyTo != nil {
		if _, err := f.copyTo.Write(frame); err != nil {
			return 0, nil, err
		}
	}
	return f.header[0], f.raw, nil
}

func (f *frameReader) close() { f.decoder.Close() }

// wrapTruncated converts an EOF into an error for a truncated snapshot, and returns other errors unchanged.
func wrapTruncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: it is truncated: %w", ErrCorrupt, io.ErrUnexpectedEOF)
	}
	return err
}
