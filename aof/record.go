package aof

import (
	"encoding/binary"
	"hash/crc32"
)

const (
	recordHeaderSize = 48
	alignment        = 8
)

// kind is the type of a record. The values are part of the file format.
type kind uint8

const (
	kindBegin       kind = 1 + iota // the first record of a segment; the payload is a beginInfo
	kindEntry                       // an entry of a shard
	kindCarried                     // a copy of an older entry of a shard
	kindPlaceholder                 // empties the shard's log; index and term replace all earlier entries
	kindTruncate                    // the shard's entries from index on are dropped
	kindCut                         // the shard's entries below index are dropped
	kindStart                       // the log starts with segment number index
	kindState                       // index: sync policy; term: 1 if the log may have forgotten entries
	kindWatermark                   // carries the sync watermark, and may have a summary (summary.go)
	kindClosed                      // the log was closed cleanly
	kindLimit                       // one more than the greatest kind
)

const (
	flagCompressed = 1 << iota
	flagAppendedAt
	flagsLimit // one more than the greatest combination
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// record is a record's header, with a view of the payload that is valid only until the next read.
type record struct {
	kind       kind
	raftType   uint8
	flags      uint8
	shard      uint64
	index      uint64
	term       uint64
	extensions uint32 // length in bytes
	length     uint32 // of the payload, in bytes, without padding
	watermark  int64  // the segment was synced up to this byte offset when the record was written
	payloadCRC uint32
	payload    []byte
}

// size returns the number of bytes that the record occupies in its segment.
func (r *record) size() int64 { return recordSize(r.length) }

func recordSize(length uint32) int64 { return recordHeaderSize + align(int64(length)) }

func align(n int64) int64 { return (n + alignment - 1) &^ (alignment - 1) }

// beginRecord appends a record header to buf, leaving the payload length, the watermark and the checksums zero.
func beginRecord(buf []byte, r *record) []byte {
	start := len(buf)
	buf = append(buf, make([]byte, recordHeaderSize)...)
	header := buf[start:]
	binary.LittleEndian.PutUint64(header[16:], r.shard)
	binary.LittleEndian.PutUint64(header[24:], r.index)
	binary.LittleEndian.PutUint64(header[32:], r.term)
	binary.LittleEndian.PutUint32(header[40:], r.extensions)
	header[44] = byte(r.kind)
	header[45] = r.raftType
	header[46] = r.flags
	return buf
}

// finishRecord pads the record that begins at start, and fills in its length and payload checksum. The fields that
// depend on the position in the segment are left to seal.
func finishRecord(buf []byte, start int) []byte {
	length := len(buf) - start - recordHeaderSize
	buf = append(buf, make([]byte, align(int64(length))-int64(length))...)
	header := buf[start:]
	binary.LittleEndian.PutUint32(header[4:], crc32.Update(0, castagnoli, header[recordHeaderSize:]))
	binary.LittleEndian.PutUint32(header[8:], uint32(length))
	return buf
}

// appendControl appends a finished record without payload.
func appendControl(buf []byte, r record) []byte {
	start := len(buf)
	return finishRecord(beginRecord(buf, &r), start)
}

// seal fills in the watermark and header checksum of each finished record in buf, which is about to be written at
// offset. It runs under the log's lock, so it touches only the headers.
func seal(buf []byte, offset int64, incarnation uint64, watermark int64) {
	for len(buf) > 0 {
		size := recordSize(binary.LittleEndian.Uint32(buf[8:]))
		binary.LittleEndian.PutUint32(buf[12:], uint32(watermark/alignment))
		binary.LittleEndian.PutUint32(buf, headerCRC(buf, offset, incarnation))
		buf = buf[size:]
		offset += size
	}
}

func headerCRC(header []byte, offset int64, incarnation uint64) uint32 {
	return crc32.Update(checksumSeed(offset, incarnation), castagnoli, header[4:recordHeaderSize])
}

// checksumSeed mixes offset and incarnation with the finalizer of SplitMix64 (Steele, Lea, Flood 2014).
// Different seeds give different checksums for the same bytes.
func checksumSeed(offset int64, incarnation uint64) uint32 {
	x := incarnation + uint64(offset)*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	x ^= x >> 31
	return uint32(x) ^ uint32(x>>32)
}

// mayBeHeader reports whether header passes the checks that need no checksum. findHeader calls it at every eighth
// byte of a segment, so it must be cheap.
func mayBeHeader(header []byte) bool {
	return len(header) >= recordHeaderSize && header[47] == 0 && header[44] != 0 && header[44] < byte(kindLimit) && header[46] < flagsLimit
}

// decodeHeader decodes a header that was read from offset, and reports whether it is valid.
func decodeHeader(header []byte, offset int64, incarnation uint64) (record, bool) {
	if !mayBeHeader(header) || binary.LittleEndian.Uint32(header) != headerCRC(header, offset, incarnation) {
		return record{}, false
	}
	r := record{
		kind:       kind(header[44]),
		raftType:   header[45],
		flags:      header[46],
		shard:      binary.LittleEndian.Uint64(header[16:]),
		index:      binary.LittleEndian.Uint64(header[24:]),
		term:       binary.LittleEndian.Uint64(header[32:]),
		extensions: binary.LittleEndian.Uint32(header[40:]),
		length:     binary.LittleEndian.Uint32(header[8:]),
		watermark:  int64(binary.LittleEndian.Uint32(header[12:])) * alignment,
		payloadCRC: binary.LittleEndian.Uint32(header[4:]),
	}
	return r, r.watermark <= offset
}

// setPayload verifies the length and checksum of the padded payload. If they match, it sets r.payload and returns
// true.
func (r *record) setPayload(padded []byte) bool {
	if int64(len(padded)) != align(int64(r.length)) || crc32.Update(0, castagnoli, padded) != r.payloadCRC {
		return false
	}
	r.payload = padded[:r.length]
	return true
}

// decodeRecord decodes a record that fills buf exactly, and reports whether it is valid.
func decodeRecord(buf []byte, offset int64, incarnation uint64) (record, bool) {
	r, ok := decodeHeader(buf, offset, incarnation)
	if !ok || !r.setPayload(buf[recordHeaderSize:]) {
		return record{}, false
	}
	return r, true
}
