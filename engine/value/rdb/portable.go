package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

const (
	// valkeyVersion is the first of Valkey's own versions.
	valkeyVersion = 80
	// uncheckedVersion is that of Redis 8.10, which sends HIMPORT to its replicas and its log as a RESTORE with 0 for the checksum.
	uncheckedVersion = 15
)

// Portable makes of a payload of any version one that RESTORE takes. It is the payload itself where that is taken already. Parts
// that only later versions have are left out: a stream's IDs of messages that are sent again, and metadata about the key.
// Errors wrap ErrFooter or ErrFormat, and ErrUnknown for an object that has no earlier type.
func Portable(payload []byte) ([]byte, error) {
	if len(payload) < footer+1 {
		return nil, fmt.Errorf("%w: %d bytes", ErrFooter, len(payload))
	}
	body, foot := payload[:len(payload)-footer], payload[len(payload)-footer:]
	version, sum := binary.LittleEndian.Uint16(foot), binary.LittleEndian.Uint64(foot[2:])
	if version <= MaxVersion {
		return payload, nil
	}
	if unchecked := sum == 0 && version >= uncheckedVersion && version < valkeyVersion; !unchecked && sum != checksum(payload[:len(payload)-8]) {
		return nil, ErrFooter
	}
	earlier, err := portableBody(body, version)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = damaged("the payload is cut off")
	}
	return earlier, err
}

// portableBody is Portable for what a footer of a later version vouches for.
func portableBody(body []byte, version uint16) (_ []byte, err error) {
	w, typ := windowOver(body), body[0]
	switch {
	case version < valkeyVersion:
		if typ, err = passKeyNotes(w); err != nil {
			return nil, err
		}
		body = body[w.at-1:]
	case typ == typeHashFieldsOld:
		return convertBody(body[1:], typeValkeyFields)
	case typ > typeHashFieldsOld:
		return nil, fmt.Errorf("%w: object type %d of version %d", ErrUnknown, typ, version)
	}
	if typ == typeModule {
		if number, err := (&reader{b: body[1:]}).numeral(); err == nil && !slices.Contains(knownModules, number) {
			return nil, fmt.Errorf("%w: a value of the module %s", ErrUnknown, foreignModule(number))
		}
	}
	switch {
	case typ < typeHashFieldsOld:
		return appendFooter(bytes.Clone(body), 0, version7_2), nil
	case typ <= typeHashFieldPacked:
		return appendFooter(bytes.Clone(body), 0, TimedVersion), nil
	case isCompact(typ):
		if body, err = appendCompact(nil, w, typ); err != nil {
			return nil, err
		}
		return appendFooter(body, 0, OldVersion), nil
	case typ <= typeStream5 || typ == typeSetPacked || typ == typeSetMembers:
		return convertBody(body[1:], typ)
	case typ == typeBitmap && version >= bitmapVersion:
		o, err := (&reader{b: body[1:]}).bitmap()
		if err != nil {
			return nil, err
		}
		return appendFooter(appendPlain([]byte{typeString}, o.String), 0, OldVersion), nil
	}
	return nil, fmt.Errorf("%w: object type %d of version %d", ErrUnknown, typ, version)
}

// passKeyNotes goes over what a payload of Redis says about its key, and returns the type of the object that follows.
func passKeyNotes(w *window) (typ byte, err error) {
	for {
		b, err := w.take(1)
		switch {
		case err != nil:
			return 0, err
		case b[0] == opcodeNotes:
			if err := passNotes(w); err != nil {
				return 0, err
			}
		case b[0] != opcodeProtected:
			return b[0], nil
		}
	}
}

// convertBody reads an object, and writes it as a payload of an earlier type.
func convertBody(body []byte, typ byte) ([]byte, error) {
	o, err := (&reader{b: body}).object(typ)
	if err != nil {
		return nil, err
	}
	return appendEarlier(nil, o)
}

// appendEarlier appends a payload of an object that was read from a type which RESTORE does not take.
func appendEarlier(dst []byte, o Object) ([]byte, error) {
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
