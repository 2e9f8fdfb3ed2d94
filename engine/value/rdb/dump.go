package rdb

import (
	"encoding/binary"
	"fmt"
	"hash/crc64"
)

// footer is the length of version and checksum.
const footer = 2 + 8

// jones is the polynomial 0xad93d23594c935a9 with its bits reversed.
var jones = crc64.MakeTable(0x95ac9329ac4bc9b5)

// checksum is CRC-64 as Redis computes it: the standard library's without the inversions before and after.
func checksum(b []byte) uint64 {
	return ^crc64.Update(^uint64(0), jones, b)
}

// AppendDump appends the payload that DUMP gives for o.
func AppendDump(dst []byte, o Object) ([]byte, error) { return appendDump(dst, o, Version) }

// AppendOldDump is AppendDump for any server since Redis 4.0, with a stream since 7.0, and with deadlines of fields since 7.4: each refuses
// payloads of later versions than its own.
func AppendOldDump(dst []byte, o Object) ([]byte, error) { return appendDump(dst, o, OldVersion) }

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

// payloadVersion raises a version to the first one that has the type.
func payloadVersion(typ byte, version uint16) uint16 {
	switch typ {
	case typeStream2:
		return max(version, Version)
	case typeHashFields, typeSetMembers:
		return TimedVersion
	}
	return version
}

// appendFooter ends the payload that begins at from.
func appendFooter(dst []byte, from int, version uint16) []byte {
	dst = binary.LittleEndian.AppendUint16(dst, version)
	return binary.LittleEndian.AppendUint64(dst, checksum(dst[from:]))
}

// ParseDump reads a payload as DUMP gives it. The object may alias the payload, and its sequences read it. Bytes between
// the object and the footer are ignored, as in Redis. Errors wrap ErrFooter or ErrFormat.
func ParseDump(payload []byte) (Object, error) { return parseDump(payload, reader{oldBacks: true}) }

// ParseDumpRecounted is ParseDump for a stream that may have another number of entries than the payload says. redis-server restores
// such a stream with the wrong length; here its length is the number of entries.
func ParseDumpRecounted(payload []byte) (Object, error) {
	return parseDump(payload, reader{oldBacks: true, recounts: true})
}

// ParseAnyDump is ParseDumpRecounted for a payload of any version (see Portable), and for the listpacks of Redis 8.8. The other two go on refusing
// these, since logs are replayed with them.
func ParseAnyDump(payload []byte) (Object, error) {
	payload, err := Portable(payload)
	if err != nil {
		return Object{}, err
	}
	return parseDump(payload, reader{recounts: true})
}

// parseDump reads a payload with a reader that has its options set.
func parseDump(payload []byte, r reader) (Object, error) {
	body, err := withoutFooter(payload)
	if err != nil {
		return Object{}, err
	}
	r.b = body
	typ, err := r.take(1)
	if err != nil {
		return Object{}, err
	}
	if typ[0] >= typeHashFieldsOld && !AsTimed(payload) { // the log has such payloads marked: see AsTimed
		return Object{}, fmt.Errorf("%w: object type %d in a payload of an earlier version", ErrFormat, typ[0])
	}
	if typ[0] > typeHashFieldPacked && typ[0] != typeSetMembers { // RESTORE refuses it in every log
		return Object{}, fmt.Errorf("%w: object type %d", ErrFormat, typ[0])
	}
	return r.object(typ[0])
}

// AsTimed says whether a payload has the version that came with deadlines of fields, whatever it holds.
func AsTimed(payload []byte) bool {
	return len(payload) >= footer && binary.LittleEndian.Uint16(payload[len(payload)-footer:]) == TimedVersion
}

// withoutFooter is what a payload's footer vouches for.
func withoutFooter(payload []byte) (body []byte, err error) {
	if len(payload) < footer {
		return nil, fmt.Errorf("%w: %d bytes", ErrFooter, len(payload))
	}
	body, foot := payload[:len(payload)-footer], payload[len(payload)-footer:]
	if v := binary.LittleEndian.Uint16(foot); v > MaxVersion {
		return nil, fmt.Errorf("%w: version %d, the highest known is %d", ErrFooter, v, MaxVersion)
	}
	if checksum(payload[:len(payload)-8]) != binary.LittleEndian.Uint64(foot[2:]) {
		return nil, ErrFooter
	}
	return body, nil
}
