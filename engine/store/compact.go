package store

import (
	"encoding/binary"
	"fmt"
)

// kindCompact is the first byte of the compact form of a stored key, which occurs only in streams: 0x11 namespace(4) key. The
// form omits the slot and the hash, because they can be computed from the key, and a hash does not compress.
const kindCompact = 0x11

const compactSize = 1 + 4

// Place computes the slot and the hash of a key.
type Place func(key []byte) (slot uint16, hash uint64)

// AppendCompact appends the compact form of a stored key to b. A stored key without a compact form is appended unchanged.
func AppendCompact(b, stored []byte, place Place) ([]byte, error) {
	if len(stored) > 0 && stored[0] == kindCompact {
		return nil, fmt.Errorf("%w: the key is already in compact form", errKey)
	}
	if len(stored) >= positionSize && stored[0] == kindKeys && !isNode(stored) && stored[slotSize] == tagKey {
		p, key := decodePosition(stored), stored[positionSize:]
		if slot, hash := place(key); slot == p.Slot && hash == p.Hash {
			return append(binary.BigEndian.AppendUint32(append(b, kindCompact), p.Namespace), key...), nil
		}
	}
	return append(b, stored...), nil
}

// AppendStored is the inverse of AppendCompact: it appends the original stored key to b.
func AppendStored(b, compact []byte, place Place) ([]byte, error) {
	if len(compact) == 0 || compact[0] != kindCompact {
		return append(b, compact...), nil
	}
	if len(compact) < compactSize || compact[1]&(1<<7) != 0 {
		return nil, fmt.Errorf("%w: compact key of %d bytes", errKey, len(compact))
	}
	p, key := Position{Namespace: binary.BigEndian.Uint32(compact[1:])}, compact[compactSize:]
	p.Slot, p.Hash = place(key)
	return appendRecordKey(b, p, key), nil
}
