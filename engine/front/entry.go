package front

import (
	"encoding/binary"
	"sync/atomic"
	"unsafe"

	"github.com/larder-db/larder/engine/value"
)

// Layout of an entry's block (little-endian):
//
//	meta    4 bytes  see below
//	recency 4 bytes  time and frequency of use (recency.go); readers update it atomically
//	long    8 bytes  only with the long bit: key length (4), value length (4)
//	expire  8 bytes  only with the expire bit: Unix milliseconds
//	key, value       back to back
//
// Bits of meta: 0–1 block type (zero: free), 2–3 Delta, 4–7 value kind, 8–9 dirty tag, 10–11 encoding, 12 expire, 13 long.
// Without the long bit, 14–21 are the key length and 22–31 the value length.
const (
	blockEntry     = 1 // a live key
	blockTombstone = 2 // an absent key: deleted since the last checkpoint if dirty, known not to be in the store if clean
	blockTable     = 3 // a segment's table, see segment.go

	deltaShift = 2
	deltaMask  = 3 << deltaShift
	kindShift  = 4
	tagShift   = 8
	tagMask    = 3 << tagShift
	encShift   = 10
	expireBit  = 1 << 12
	longBit    = 1 << 13
	keyShift   = 14
	valueShift = 22

	shortKey   = 1<<8 - 1
	shortValue = 1<<10 - 1

	entryHeader = 8
	longLengths = 8 // bytes that the long form adds
)

// Tag is an entry's dirty state: Clean, or changed in one of two dirty epochs. While a checkpoint is being written,
// one epoch belongs to the checkpoint and new changes get the other.
type Tag uint8

// Clean is the tag of an entry that equals its stored form; the dirty tags are 1 and 2.
const Clean Tag = 0

// Delta describes how a dirty entry differs from the store, so that a checkpoint can write less. It holds whether or not a
// running checkpoint succeeds.
type Delta uint8

// The values of Delta. A clean entry has AnyDelta.
const (
	AnyDelta Delta = iota
	Unstored       // the store has no record of the key, so its deletion need not be written
	OnlyTTL        // the store has the key's value
)

// Item is the contents of an entry. In an Item that the front returns, Value aliases the arena.
type Item struct {
	Kind      value.Kind
	Enc       value.Encoding
	Tombstone bool
	ColdSize  uint32 // not 0 for a head (head.go): the length of the value, which only the store has
	Expire    int64
	Value     []byte
}

// Due returns the earliest deadline of the key or of any of its fields, in Unix milliseconds, or 0 if there is none.
func (it *Item) Due() int64 {
	fields := value.FirstDeadline(it.Kind, it.Enc, it.Value)
	if it.Expire == 0 || fields != 0 && fields < it.Expire {
		return fields
	}
	return it.Expire
}

// timedFields reports whether the item is a hash or set with field or member deadlines.
func (it *Item) timedFields() bool { return value.HasDeadlines(it.Kind, it.Enc, len(it.Value)) }

// blockBytes returns the unrounded block size for the given key and value lengths, and whether the entry needs the
// long form.
func blockBytes(key, val int, expire int64) (n int, long bool) {
	n = entryHeader + key + val
	if key > shortKey || val > shortValue {
		n += longLengths
		long = true
	}
	if expire != 0 {
		n += 8
	}
	return n, long
}

// EntryBytes returns the memory that an entry uses, including its share of the segment's table. It assumes pages of
// 4 KB on every machine, because a script can store the result of MEMORY USAGE.
func EntryBytes(key, val int, expire int64) int64 {
	n, _ := blockBytes(key, val, expire)
	return int64(pagedBlockSize(n, 4<<10)) + cellShare
}

// cellShare is an entry's share of its segment's table, in bytes.
const cellShare = 11

// meta returns a block's first word. Every access to an entry starts here, so it also counts accesses to spilled
// blocks.
func (a *arena) meta(r Ref) uint32 {
	if r >= a.spill.first {
		a.accessed(r)
	}
	return atomic.LoadUint32((*uint32)(unsafe.Add(a.base, r<<3)))
}

func (a *arena) setMeta(r Ref, m uint32) { atomic.StoreUint32((*uint32)(a.ptr(r)), m) }
func (a *arena) recency(r Ref) *uint32   { return (*uint32)(unsafe.Add(a.ptr(r), 4)) }
func tagOf(m uint32) Tag                 { return Tag(m >> tagShift & 3) }
func kindOf(m uint32) value.Kind         { return value.Kind(m >> kindShift & 15) }
func encOf(m uint32) value.Encoding      { return value.Encoding(m >> encShift & 3) }
func blockType(m uint32) uint32          { return m & 3 }
func deltaOf(m uint32) Delta             { return Delta(m >> deltaShift & 3) }
func withDelta(m uint32, d Delta) uint32 { return m&^deltaMask | uint32(d)<<deltaShift }
func withTag(m uint32, t Tag) uint32     { return m&^tagMask | uint32(t)<<tagShift }
func (a *arena) at(r Ref, off, n int) []byte {
	return unsafe.Slice((*byte)(unsafe.Add(a.ptr(r), off)), n)
}

// layout returns the offset of an entry's key and the lengths of its key and value.
func (a *arena) layout(r Ref, m uint32) (keyAt, key, val int) {
	keyAt = entryHeader
	if m&longBit != 0 {
		l := a.at(r, entryHeader, 8)
		key, val = int(binary.LittleEndian.Uint32(l)), int(binary.LittleEndian.Uint32(l[4:]))
		keyAt += 8
	} else {
		key, val = int(m>>keyShift&shortKey), int(m>>valueShift)
	}
	if m&expireBit != 0 {
		keyAt += 8
	}
	return keyAt, key, val
}

func (a *arena) key(r Ref) []byte {
	at, k, _ := a.layout(r, a.meta(r))
	return a.at(r, at, k)
}

func (a *arena) expire(r Ref, m uint32) int64 {
	if m&expireBit == 0 {
		return 0
	}
	off := entryHeader
	if m&longBit != 0 {
		off += 8
	}
	return int64(binary.LittleEndian.Uint64(a.at(r, off, 8)))
}

// due returns Item.Due for the entry at r, whose meta word is m.
func (a *arena) due(r Ref, m uint32) int64 {
	if kind := kindOf(m); kind != value.Hash && (kind != value.Set || encOf(m) == value.Natural) {
		return a.expire(r, m)
	}
	it := a.item(r)
	return it.Due()
}

// timedFields reports whether the entry at r, whose meta word is m, is a hash or set with field or member deadlines.
func (a *arena) timedFields(r Ref, m uint32) bool {
	if kind := kindOf(m); kind != value.Hash && kind != value.Set || encOf(m) == value.Natural {
		return false
	}
	_, _, n := a.layout(r, m)
	return value.HasDeadlines(kindOf(m), encOf(m), n)
}

func (a *arena) item(r Ref) Item {
	m := a.meta(r)
	at, k, v := a.layout(r, m)
	if isHead(m) {
		return Item{Kind: kindOf(m), Enc: encOf(m), Expire: a.expire(r, m), ColdSize: binary.LittleEndian.Uint32(a.at(r, at+k, v))}
	}
	return Item{
		Kind:      kindOf(m),
		Enc:       encOf(m),
		Tombstone: blockType(m) == blockTombstone,
		Expire:    a.expire(r, m),
		Value:     a.at(r, at+k, v),
	}
}

// blockLen returns the length of the entry at r, before rounding to its size class.
func (a *arena) blockLen(r Ref) int {
	at, k, v := a.layout(r, a.meta(r))
	return at + k + v
}

// fitsBlock reports whether an entry keeps its block size and the form of its header if its value gets n bytes. m is its
// meta word, and the other arguments are the results of layout.
func fitsBlock(m uint32, keyAt, key, val, n int) bool {
	return (key > shortKey || n > shortValue) == (m&longBit != 0) && blockSize(keyAt+key+val) == blockSize(keyAt+key+n)
}

// setValueLen changes the length of an entry's value to one that satisfies fitsBlock. It needs the exclusive lock.
func (a *arena) setValueLen(r Ref, n int) {
	m := (*uint32)(a.ptr(r))
	if *m&longBit != 0 {
		binary.LittleEndian.PutUint32(a.at(r, entryHeader+4, 4), uint32(n))
		return
	}
	*m = *m&(1<<valueShift-1) | uint32(n)<<valueShift
}

// write encodes an entry with a value of n bytes into block r. If it.Value is nil, the value bytes are left
// unchanged.
func (a *arena) write(r Ref, key []byte, it Item, n int, tag Tag, delta Delta, recency uint32) {
	m := uint32(blockEntry)
	if it.Tombstone {
		m = blockTombstone
	}
	m |= uint32(it.Kind)<<kindShift | uint32(tag)<<tagShift | uint32(delta)<<deltaShift | uint32(it.Enc)<<encShift
	off := entryHeader
	if len(key) > shortKey || n > shortValue {
		m |= longBit
		l := a.at(r, off, 8)
		binary.LittleEndian.PutUint32(l, uint32(len(key)))
		binary.LittleEndian.PutUint32(l[4:], uint32(n))
		off += 8
	} else {
		m |= uint32(len(key))<<keyShift | uint32(n)<<valueShift
	}
	if it.Expire != 0 {
		m |= expireBit
		binary.LittleEndian.PutUint64(a.at(r, off, 8), uint64(it.Expire))
		off += 8
	}
	copy(a.at(r, off, len(key)), key)
	if it.Value != nil {
		copy(a.at(r, off+len(key), n), it.Value)
	}
	// Under the exclusive lock, plain stores suffice. Atomic ones would wait for the cache misses of the copies.
	*a.recency(r), *(*uint32)(a.ptr(r)) = recency, m
}
