package aof

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/klauspost/compress/s2"
)

const (
	// MaxEntrySize is the maximum combined size of an entry's data and extensions, in bytes.
	MaxEntrySize = 1 << 30
	// Compression is attempted for data larger than compressAbove bytes.
	compressAbove = 4 << 10
)

// appendEntry appends a finished record for an entry of a shard.
func appendEntry(buf []byte, shard uint64, log *raft.Log) []byte {
	start := len(buf)
	r := record{
		kind:       kindEntry,
		raftType:   uint8(log.Type),
		shard:      shard,
		index:      log.Index,
		term:       log.Term,
		extensions: uint32(len(log.Extensions)),
	}
	if !log.AppendedAt.IsZero() {
		r.flags |= flagAppendedAt
	}
	buf = beginRecord(buf, &r)
	if !log.AppendedAt.IsZero() {
		buf = binary.LittleEndian.AppendUint64(buf, uint64(log.AppendedAt.UnixNano()))
	}
	buf = append(buf, log.Extensions...)
	if len(log.Data) > compressAbove {
		data := len(buf)
		buf = slices.Grow(buf, s2.MaxEncodedLen(len(log.Data)))
		//lint:ignore SA1019 S2 is part of the format of the log
		compressed := s2.Encode(buf[data:cap(buf)], log.Data)
		if len(compressed) < len(log.Data) {
			buf[start+46] |= flagCompressed
			return finishRecord(buf[:data+len(compressed)], start)
		}
	}
	return finishRecord(append(buf, log.Data...), start)
}

// encodedBound returns an upper bound of the number of bytes that appendEntry appends for an entry.
func encodedBound(log *raft.Log) int {
	data := len(log.Data)
	if data > compressAbove {
		data = s2.MaxEncodedLen(data)
	}
	return recordHeaderSize + 8 + len(log.Extensions) + data + alignment
}

var errEntryFormat = errors.New("the record's payload does not match its header")

// decodeEntry decodes an entry record into log. The result does not alias the record.
func decodeEntry(r *record, log *raft.Log) error {
	rest := r.payload
	*log = raft.Log{Index: r.index, Term: r.term, Type: raft.LogType(r.raftType)}
	if r.flags&flagAppendedAt != 0 {
		if len(rest) < 8 {
			return fmt.Errorf("decoding the entry's timestamp: %w", errEntryFormat)
		}
		log.AppendedAt = time.Unix(0, int64(binary.LittleEndian.Uint64(rest)))
		rest = rest[8:]
	}
	if uint64(r.extensions) > uint64(len(rest)) {
		return fmt.Errorf("decoding the entry's extensions: %w", errEntryFormat)
	}
	if r.extensions > 0 {
		log.Extensions = slices.Clone(rest[:r.extensions])
		rest = rest[r.extensions:]
	}
	if r.flags&flagCompressed == 0 {
		if len(rest) > 0 {
			log.Data = slices.Clone(rest)
		}
		return nil
	}
	size, err := s2.DecodedLen(rest)
	if err != nil {
		return fmt.Errorf("decompressing the entry: %w", err)
	}
	if size > MaxEntrySize {
		return fmt.Errorf("decompressing the entry: %d bytes: %w", size, ErrTooLarge)
	}
	log.Data, err = s2.Decode(make([]byte, 0, size), rest)
	if err != nil {
		return fmt.Errorf("decompressing the entry: %w", err)
	}
	return nil
}

// decodedSize returns an upper bound of the size of the data that decodeEntry allocates for r.
func decodedSize(r *record) int {
	start := uint64(r.extensions)
	if r.flags&flagAppendedAt != 0 {
		start += 8
	}
	if r.flags&flagCompressed != 0 && start <= uint64(len(r.payload)) {
		if size, err := s2.DecodedLen(r.payload[start:]); err == nil {
			return size
		}
	}
	return len(r.payload)
}

// isEntry reports whether records of this kind can be read as entries.
func (k kind) isEntry() bool { return k == kindEntry || k == kindCarried || k == kindPlaceholder }
