package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/varint"
)

// MaxRecord is the maximum combined size of a record's key and value in bytes. No log entry is larger.
const MaxRecord = 1 << 30

// Writer writes one snapshot. It is not safe for concurrent use, and must not be used after an error.
type Writer struct {
	frames     *frameWriter
	positionOf store.Place // nil unless the snapshot is compact
	key        []byte
	raw        []byte
	hasStamps  bool
	stamps     []byte // of the records in raw
	totals     Totals
	digest     *xxh3.Hasher
}

// NewWriter begins a snapshot on w.
func NewWriter(w io.Writer, h Header) (*Writer, error) { return newWriter(w, h, versionPlain) }

func newWriter(w io.Writer, h Header, version byte) (*Writer, error) {
	header := h.append(nil)
	if len(header) > maxHeaderSize {
		return nil, fmt.Errorf("snapshot: the header is too large: %d bytes", len(header))
	}
	frames, err := newFrameWriter(w, version)
	if err != nil {
		return nil, err
	}
	x := &Writer{frames: frames, hasStamps: hasStamps(version), digest: xxh3.New()}
	if isCompact(version) {
		x.positionOf = keyspace.Places(h.Seed)
	}
	return x, frames.write(kindHeader, header)
}

// Add writes a record, copying key and value. Keys must be added in ascending order.
func (w *Writer) Add(key, value []byte) error { return w.add(key, value, 0) }

// stampsLengthSize is the size of the field that ends a payload with stamps.
const stampsLengthSize = 4

// stepSize is the number of bytes of records between two steps. Reading and decompressing them takes about as long as a task's slice.
const stepSize = 16 << 10

// add is Add with the value's stamp, which only some versions keep.
func (w *Writer) add(key, value []byte, stamp uint64) error {
	size := len(key) + len(value)
	if size > MaxRecord {
		return fmt.Errorf("snapshot: a record is too large: %d bytes", size)
	}
	if w.positionOf != nil {
		var err error
		if w.key, err = store.AppendCompact(w.key[:0], key, w.positionOf); err != nil {
			return fmt.Errorf("snapshot: %w", err)
		}
		key = w.key
	}
	payloadSize := len(w.raw) + size + 2*binary.MaxVarintLen64
	if w.hasStamps {
		payloadSize += len(w.stamps) + binary.MaxVarintLen64 + stampsLengthSize
	}
	if len(w.raw) > 0 && payloadSize > targetPayloadSize {
		if err := w.flush(); err != nil {
			return err
		}
	}
	if len(w.raw)%stepSize+size >= stepSize {
		w.frames.step()
	}
	w.raw = binary.AppendUvarint(w.raw, uint64(len(key)))
	w.raw = append(w.raw, key...)
	w.raw = binary.AppendUvarint(w.raw, uint64(len(value)))
	w.raw = append(w.raw, value...)
	if w.hasStamps {
		w.stamps = binary.AppendUvarint(w.stamps, stamp)
	}
	w.totals.Records++
	w.totals.Bytes += uint64(size)
	return nil
}

// flush writes the buffered records as one payload, and adds them to the digest.
func (w *Writer) flush() error {
	_, _ = w.digest.Write(w.raw) // it never fails
	if w.hasStamps {
		w.raw = binary.LittleEndian.AppendUint32(append(w.raw, w.stamps...), uint32(len(w.stamps)))
		w.stamps = w.stamps[:0]
	}
	err := w.frames.write(kindRecords, w.raw)
	if w.raw = w.raw[:0]; cap(w.raw) > 2*targetPayloadSize {
		w.raw = nil
	}
	return err
}

// Close writes the buffered records and the trailer. It does not close the underlying writer.
func (w *Writer) Close() (Totals, error) {
	if len(w.raw) > 0 {
		if err := w.flush(); err != nil {
			return Totals{}, err
		}
	}
	w.totals.Digest = w.digest.Sum128().Bytes()
	return w.totals, w.frames.write(kindTrailer, w.totals.append(nil))
}

// Reader reads one snapshot. It is not safe for concurrent use.
type Reader struct {
	frames     *frameReader
	header     Header
	positionOf store.Place    // nil unless the snapshot is compact
	key        []byte         // last expanded key of a compact snapshot
	unread     varint.Decoder // unread records of the current payload
	stamps     varint.Decoder // their stamps
	stamp      uint64         // of the last record; 0 if it has none
	joined     []byte         // payload that spans several frames
	totals     Totals
	digest     *xxh3.Hasher
	err        error
}

// NewReader reads the header and returns a Reader, which never reads past the snapshot's end.
func NewReader(r io.Reader) (*Reader, error) { return newReader(r, nil) }

// NewCopier is like NewReader, but also copies the verified stream unchanged to to. The first Write holds the magic and
// the version, and each later Write holds one whole frame.
func NewCopier(r io.Reader, to io.Writer) (*Reader, error) { return newReader(r, to) }

func newReader(r io.Reader, to io.Writer) (*Reader, error) {
	frames, err := newFrameReader(r, to)
	if err != nil {
		return nil, err
	}
	x := &Reader{frames: frames, digest: xxh3.New()}
	kind, raw, err := x.readPayload(maxHeaderSize)
	if err == nil && kind != kindHeader {
		err = fmt.Errorf("%w: it does not begin with a header", ErrCorrupt)
	}
	if err == nil {
		x.header, err = parseHeader(append([]byte(nil), raw...))
	}
	if err != nil {
		frames.close()
		return nil, err
	}
	if isCompact(frames.version) {
		x.positionOf = keyspace.Places(x.header.Seed)
	}
	return x, nil
}

// Header returns the snapshot's header.
func (r *Reader) Header() Header { return r.header }

// readPayload reads one payload. If it spans several frames, its size must not exceed limit.
func (r *Reader) readPayload(limit int) (kind byte, raw []byte, err error) {
	if cap(r.joined) > 2*maxPayloadSize {
		r.joined = nil
	}
	r.joined = r.joined[:0]
	for first := true; ; first = false {
		k, raw, err := r.frames.next()
		if err != nil {
			return 0, nil, err
		}
		if !first && k&^flagContinued != kind {
			return 0, nil, fmt.Errorf("%w: frame %d does not continue the previous frame", ErrCorrupt, r.frames.number-1)
		}
		kind = k &^ flagContinued
		if first && k&flagContinued == 0 {
			return kind, raw, nil
		}
		if len(r.joined)+len(raw) > limit {
			return 0, nil, fmt.Errorf("%w: the data continued in frame %d is too large", ErrCorrupt, r.frames.number-1)
		}
		r.joined = append(r.joined, raw...)
		if k&flagContinued == 0 {
			return kind, r.joined, nil
		}
	}
}

// Next returns the next record, which is valid until the next call. After the last record it returns io.EOF if the
// snapshot is complete and intact.
func (r *Reader) Next() (key, value []byte, err error) {
	if r.err == nil {
		key, value, r.err = r.readRecord()
	}
	return key, value, r.err
}

// readRecord decodes the next record, and first reads another payload if the current one is exhausted.
func (r *Reader) readRecord() (key, value []byte, err error) {
	if len(r.unread.Rest) == 0 {
		kind, raw, err := r.readPayload(MaxRecord + maxPayloadSize)
		switch {
		case err != nil:
			return nil, nil, err
		case kind == kindTrailer:
			return nil, nil, r.verifyTrailer(raw)
		case kind == kindDamage:
			return nil, nil, fmt.Errorf("%w: %.1000s", ErrSourceDamaged, raw)
		case kind != kindRecords || len(raw) == 0:
			return nil, nil, fmt.Errorf("%w: unexpected frame of kind %d with %d bytes", ErrCorrupt, kind, len(raw))
		}
		if hasStamps(r.frames.version) {
			raw, r.stamps = splitStamps(raw)
		}
		_, _ = r.digest.Write(raw) // it never fails
		r.unread = varint.Decoder{Rest: raw}
	}
	key, value = r.unread.Bytes(), r.unread.Bytes()
	if hasStamps(r.frames.version) {
		r.stamp = r.stamps.Uvarint()
	}
	if r.unread.Failed || r.stamps.Failed {
		return nil, nil, fmt.Errorf("%w: a record cannot be read", ErrCorrupt)
	}
	if r.positionOf != nil {
		if r.key, err = store.AppendStored(r.key[:0], key, r.positionOf); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		key = r.key
	}
	r.totals.Records++
	r.totals.Bytes += uint64(len(key) + len(value))
	return key, value, nil
}

// splitStamps divides a payload into its records and their stamps.
func splitStamps(raw []byte) (records []byte, stamps varint.Decoder) {
	end := len(raw) - stampsLengthSize
	if end < 0 || uint64(binary.LittleEndian.Uint32(raw[end:])) > uint64(end) {
		return nil, varint.Decoder{Failed: true}
	}
	start := end - int(binary.LittleEndian.Uint32(raw[end:]))
	return raw[:start], varint.Decoder{Rest: raw[start:end]}
}

// verifyTrailer verifies the trailer against the records read, and returns io.EOF if they match.
func (r *Reader) verifyTrailer(raw []byte) error {
	r.totals.Digest = r.digest.Sum128().Bytes()
	expected, err := parseTotals(raw)
	if err != nil {
		return err
	}
	if expected != r.totals {
		return fmt.Errorf("%w: counts or digest do not match", ErrCorrupt)
	}
	return io.EOF
}

// Totals returns the totals read so far. After io.EOF, they cover the whole snapshot.
func (r *Reader) Totals() Totals { return r.totals }

// Close releases the reader's resources. It does not close the underlying reader.
func (r *Reader) Close() { r.frames.close() }

// Verify reads and verifies a whole snapshot, and returns its header and totals.
func Verify(from io.Reader) (Header, Totals, error) {
	r, err := NewReader(from)
	if err != nil {
		return Header{}, Totals{}, err
	}
	defer r.Close()
	for {
		if _, _, err := r.Next(); errors.Is(err, io.EOF) {
			return r.header, r.totals, nil
		} else if err != nil {
			return r.header, r.totals, err
		}
	}
}
