package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

const (
	// uncheckedVersion is the RDB version of Redis 8.10, which propagates HIMPORT to its replicas and its AOF as a RESTORE whose
	// checksum is 0.
	uncheckedVersion = 15
)

// Portable converts a payload of any version to one that ParseDump accepts. It returns a payload of up to MaxVersion unchanged. It
// drops data that only later versions have: the IDs with which a stream deduplicates messages, and the key's metadata. Errors wrap
// ErrFooter or ErrFormat, or ErrUnknown for an object that no earlier type can represent.
func Portable(payload []byte) ([]byte, error) {
	if len(payload) < footerSize+1 {
		return nil, fmt.Errorf("%w: %d bytes", ErrFooter, len(payload))
	}
	body, foot := payload[:len(payload)-footerSize], payload[len(payload)-footerSize:]
	version, sum := binary.LittleEndian.Uint16(foot), binary.LittleEndian.Uint64(foot[2:])
	if version <= MaxVersion {
		return payload, nil
	}
	if unchecked := sum == 0 && version >= uncheckedVersion && version < ValkeyVersion; !unchecked && sum != checksum(payload[:len(payload)-8]) {
		return nil, ErrFooter
	}
	converted, err := portableBody(body, version)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = formatError("the payload is truncated")
	}
	return converted, err
}

// portableBody implements Portable for the body of a payload whose version exceeds MaxVersion and whose footer has been verified.
func portableBody(body []byte, version uint16) (_ []byte, err error) {
	w, typ := windowOver(body), body[0]
	switch {
	case version < ValkeyVersion:
		if typ, err = skipKeyPrefix(w); err != nil {
			return nil, err
		}
		body = body[w.pos-1:]
	case typ == typeHashTTLRC:
		return convertBody(body[1:], typeValkeyHashTTL)
	case laterValkeyTypes[typ] != "":
		return nil, fmt.Errorf("%w: %s", ErrUnknown, laterValkeyTypes[typ])
	case typ > typeHashTTLRC:
		return nil, fmt.Errorf("%w: object type %d of version %d", ErrUnknown, typ, version)
	}
	if typ == typeModule {
		if moduleID, err := (&reader{b: body[1:]}).readNumber(); err == nil && findModuleType(moduleID) == nil {
			return nil, fmt.Errorf("%w: a value of the module %s", ErrUnknown, describeModule(moduleID))
		}
	}
	switch {
	case typ < typeHashTTLRC:
		return appendFooter(bytes.Clone(body), 0, version7_2), nil
	case typ <= typeHashListpackTTL:
		return appendFooter(bytes.Clone(body), 0, TimedVersion), nil
	case isCompact(typ):
		if body, err = appendCompact(nil, w, typ); err != nil {
			return nil, err
		}
		return appendFooter(body, 0, OldVersion), nil
	case typ <= typeStream5 || typ == typeSetListpackTTL || typ == typeSetTTL:
		return convertBody(body[1:], typ)
	case typ == typeBitmap && version >= bitmapVersion:
		o, err := (&reader{b: body[1:]}).readBitmap()
		if err != nil {
			return nil, err
		}
		return appendFooter(appendUncompressed([]byte{typeString}, o.String), 0, OldVersion), nil
	}
	return nil, fmt.Errorf("%w: object type %d of version %d", ErrUnknown, typ, version)
}

// skipKeyPrefix skips the key metadata and the eviction protection that may begin a payload of Redis. It consumes and returns the
// object type that follows.
func skipKeyPrefix(w *window) (typ byte, err error) {
	for {
		b, err := w.take(1)
		switch {
		case err != nil:
			return 0, err
		case b[0] == opcodeKeyMetadata:
			if err := skipKeyMetadata(w); err != nil {
				return 0, err
			}
		case b[0] != opcodeProtected:
			return b[0], nil
		}
	}
}

// convertBody decodes an object of type typ, and returns it as a payload that ParseDump accepts.
func convertBody(body []byte, typ byte) ([]byte, error) {
	o, err := (&reader{b: body}).readObject(typ)
	if err != nil {
		return nil, err
	}
	return appendPortableDump(nil, o)
}

// appendPortableDump appends the payload of an object that was decoded from a type that ParseDump rejects. It computes
// o.FirstDeadline, and writes a plain hash or set if no element has a deadline.
func appendPortableDump(dst []byte, o Object) ([]byte, error) {
	if o.Timed != nil {
		for f := range o.Timed {
			if f.Deadline != 0 && (o.FirstDeadline == 0 || f.Deadline < o.FirstDeadline) {
				o.FirstDeadline = f.Deadline
			}
		}
		if o.FirstDeadline == 0 {
			o.Timed = nil
		}
	}
	return AppendOldDump(dst, o)
}
