package store

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// The first byte of a stored key is its kind.
const (
	kindKeys  = 0x10 // records of keys and nodes
	kindDue   = 0x20 // the index of deadlines
	kindMeta  = 0x30 // the meta record, which sorts last because it is written last
	kindAbove = 0x31 // greater than any stored key
)

// Nodes is the bit that marks a namespace as holding the nodes of large collections.
const Nodes = uint32(1) << 31

// tagKey is the byte that precedes a key's hash.
const tagKey = 0x00

// Sizes of the parts of stored keys, in bytes, and the largest hashes.
const (
	slotSize      = 1 + 4 + 2         // kind, namespace, slot
	positionSize  = slotSize + 1 + 6  // plus tag and hash: the prefix that bloom filters hold
	nodeSize      = slotSize + 8      // the whole stored key of a node
	duePrefixSize = 1                 // the deadline index is only scanned, so all its records share one filter entry
	dueSize       = 1 + 8 + 4 + 2 + 6 // kind, deadline, namespace, slot, hash
	maxHash       = uint64(1)<<HashBits - 1
	maxNodeHash   = uint64(1)<<NodeHashBits - 1
)

var metaKey = []byte{kindMeta}

var errKey = errors.New("malformed stored key")

func appendNamespace(b []byte, ns uint32) []byte {
	return binary.BigEndian.AppendUint32(append(b, kindKeys), ns)
}

func appendSlot(b []byte, ns uint32, slot uint16) []byte {
	return binary.BigEndian.AppendUint16(appendNamespace(b, ns), slot)
}

func appendPosition(b []byte, p Position) []byte {
	if p.Namespace&Nodes != 0 {
		return binary.BigEndian.AppendUint64(appendSlot(b, p.Namespace, p.Slot), p.Hash)
	}
	return appendHash(append(appendSlot(b, p.Namespace, p.Slot), tagKey), p.Hash)
}

func appendRecordKey(b []byte, p Position, key []byte) []byte {
	b = appendPosition(b, p)
	if p.Namespace&Nodes != 0 {
		return b
	}
	return append(b, key...)
}

// isNode reports whether a stored key belongs to a node's record.
func isNode(stored []byte) bool { return stored[1]&(1<<7) != 0 }

// IsKeyRecord reports whether a stored key belongs to the record of a key, rather than to a node or the deadline index.
func IsKeyRecord(stored []byte) bool {
	return len(stored) > slotSize && stored[0] == kindKeys && !isNode(stored)
}

// wellFormed reports whether the stored key of a key or a node has a valid length.
func wellFormed(stored []byte) bool {
	if len(stored) > slotSize && isNode(stored) {
		return len(stored) == nodeSize
	}
	return len(stored) >= positionSize
}

// keyOf returns the user key within a stored key. For a node, it returns the slot and the hash.
func keyOf(stored []byte) []byte {
	if isNode(stored) {
		return stored[slotSize-2:]
	}
	return stored[positionSize:]
}

func appendHash(b []byte, hash uint64) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(hash>>32))
	return binary.BigEndian.AppendUint32(b, uint32(hash))
}

// decodePosition decodes the position from the first positionSize bytes of a stored key, or nodeSize bytes for a node.
func decodePosition(stored []byte) Position {
	if isNode(stored) {
		return Position{
			Namespace: binary.BigEndian.Uint32(stored[1:]),
			Slot:      binary.BigEndian.Uint16(stored[5:]),
			Hash:      binary.BigEndian.Uint64(stored[slotSize:]),
		}
	}
	return Position{
		Namespace: binary.BigEndian.Uint32(stored[1:]),
		Slot:      binary.BigEndian.Uint16(stored[5:]),
		Hash:      uint64(binary.BigEndian.Uint16(stored[8:]))<<32 | uint64(binary.BigEndian.Uint32(stored[10:])),
	}
}

// appendDue encodes a record of the deadline index. The deadline's sign bit is flipped, so that bytes sort as numbers do.
func appendDue(b []byte, d DueKey) []byte {
	b = appendDeadline(b, d.At)
	b = binary.BigEndian.AppendUint32(b, d.Namespace)
	b = binary.BigEndian.AppendUint16(b, d.Slot)
	return appendHash(b, d.Hash)
}

func appendDeadline(b []byte, at int64) []byte {
	return binary.BigEndian.AppendUint64(append(b, kindDue), uint64(at)^1<<63)
}

func decodeDue(stored []byte) (DueKey, error) {
	if len(stored) != dueSize {
		return DueKey{}, fmt.Errorf("%w: deadline record of %d bytes", errKey, len(stored))
	}
	return DueKey{
		At: int64(binary.BigEndian.Uint64(stored[1:]) ^ 1<<63),
		Position: Position{
			Namespace: binary.BigEndian.Uint32(stored[9:]),
			Slot:      binary.BigEndian.Uint16(stored[13:]),
			Hash:      uint64(binary.BigEndian.Uint16(stored[15:]))<<32 | uint64(binary.BigEndian.Uint32(stored[17:])),
		},
	}, nil
}

// upperBound returns the smallest key above all keys that begin with prefix. The prefix must not consist only of 0xff bytes.
func upperBound(prefix []byte) []byte {
	b := append([]byte(nil), prefix...)
	for i := len(b) - 1; i >= 0; i-- {
		b[i]++
		if b[i] != 0 {
			return b[:i+1]
		}
	}
	return nil
}
