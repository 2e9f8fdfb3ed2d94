package rdb

import (
	"encoding/binary"
	"fmt"
	"hash/crc64"
)

// footerSize is the size of a payload's version and checksum.
const footerSize = 2 + 8

// crcTable is the table for the Jones polynomial, 0xad93d23594c935a9, which package crc64 takes with its bits reversed.
var crcTable = crc64.MakeTable(0x95ac9329ac4bc9b5)

// checksum returns the CRC-64 of b as Redis computes it. Unlike the standard library's, it has no initial or final inversion.
func checksum(b []byte) uint64 {
	return ^crc64.Update(^uint64(0), crcTable, b)
}

// AppendDump appends the DUMP payload of o.
func AppendDump(dst []byte, o Object) ([]byte, error) { return appendDump(dst, o, Version) }

// AppendOldDump is like AppendDump, but uses the lowest possible RDB version, because a server rejects payloads of later versions
// than its own. The payload is accepted by Redis 4.0 and later; by 7.0 and later for a stream; and by 7.4 and later for a hash with
// deadlines.
func AppendOldDump(dst []byte, o Object) ([]byte, error) { return appendDump(dst, o, OldVersion) }

// appendDump appends the payload of o, with the given version or the higher one that its type requires.
func appendDump(dst []byte, o Object, version uint16) ([]byte, error) {
	typ, err := objectType(o)
	if err != nil {
		return dst, err
	}
	from := len(dst)
	dst = append(dst, typ)
	if dst, err = AppendObject(dst, o); err != nil {
		return dst[:from], err
	}
	return appendFooter(dst, from, payloadVersion(typ, version)), nil
}

// payloadVersion raises version, if necessary, to the first one that has the object type typ.
func payloadVersion(typ byte, version uint16) uint16 {
	switch typ {
	case typeStream2:
		return max(version, Version)
	case typeHashTTL, typeSetTTL:
		return TimedVersion
	}
	return version
}

// appendFooter appends the version and checksum of the payload at dst[from:].
func appendFooter(dst []byte, from int, version uint16) []byte {
	dst = binary.LittleEndian.AppendUint16(dst, version)
	return binary.LittleEndian.AppendUint64(dst, checksum(dst[from:]))
}

// ParseDump parses a DUMP payload. The object may alias the payload, and its iterators read from it. Bytes between the object and
// the footer are ignored, as in Redis. Errors wrap ErrFooter or ErrFormat.
func ParseDump(payload []byte) (Object, error) {
	return parseDump(payload, reader{strictBackLengths: true})
}

// ParseDumpRecounted is like ParseDump, but accepts a stream whose stored length differs from its number of entries. redis-server
// restores such a stream with the wrong length, whereas the Len returned here is the number of entries.
func ParseDumpRecounted(payload []byte) (Object, error) {
	return parseDump(payload, reader{strictBackLengths: true, recountStreams: true})
}

// ParseAnyDump is like ParseDumpRecounted, but also accepts payloads of later versions (see Portable) and the listpacks of Redis
// 8.8. The other two functions must keep rejecting these, because older log entries are replayed with them.
func ParseAnyDump(payload []byte) (Object, error) {
	payload, err := Portable(payload)
	if err != nil {
		return Object{}, err
	}
	return parseDump(payload, reader{recountStreams: true})
}

// parseDump parses a payload with the options that are set in r.
func parseDump(payload []byte, r reader) (Object, error) {
	body, err := verifyFooter(payload)
	if err != nil {
		return Object{}, err
	}
	r.b = body
	typ, err := r.take(1)
	if err != nil {
		return Object{}, err
	}
	if typ[0] >= typeHashTTLRC && !AsTimed(payload) { // the log flags calls with such payloads by their version; see AsTimed
		return Object{}, fmt.Errorf("%w: object type %d in a payload of an earlier version", ErrFormat, typ[0])
	}
	if typ[0] > typeHashListpackTTL && typ[0] != typeSetTTL { // RESTORE rejects these types at every feature level
		return Object{}, fmt.Errorf("%w: object type %d", ErrFormat, typ[0])
	}
	return r.readObject(typ[0])
}

// AsTimed reports whether a payload's footer has TimedVersion, regardless of its contents.
func AsTimed(payload []byte) bool {
	return len(payload) >= footerSize && binary.LittleEndian.Uint16(payload[len(payload)-footerSize:]) == TimedVersion
}

// verifyFooter checks a payload's version and checksum, and returns the bytes before the footer.
func verifyFooter(payload []byte) (body []byte, err error) {
	if len(payload) < footerSize {
		return nil, fmt.Errorf("%w: %d bytes", ErrFooter, len(payload))
	}
	body, foot := payload[:len(payload)-footerSize], payload[len(payload)-footerSize:]
	if v := binary.LittleEndian.Uint16(foot); v > MaxVersion {
		return nil, fmt.Errorf("%w: version %d, the highest known is %d", ErrFooter, v, MaxVersion)
	}
	if checksum(payload[:len(payload)-8]) != binary.LittleEndian.Uint64(foot[2:]) {
		return nil, ErrFooter
	}
	return body, nil
}
