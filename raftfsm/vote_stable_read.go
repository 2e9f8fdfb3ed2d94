package raftfsm

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"os"
	"slices"
)

// bbolt trusts the structure of its file: a flipped bit can make it loop and allocate without end. An existing stable store
// is therefore read here, and bbolt only gets files that it has just created. These are the parts of its format, version 2,
// in the byte order of the machine:
//
//	page            ID (8), flags (2), number of elements (2), number of overflow pages (4), and the elements or a meta
//	meta            magic (4), version (4), page size (4), flags (4), root bucket (16), two page IDs (16), transaction (8),
//	                FNV-1a of the fields before it (8); pages 0 and 1 each have one, and the later transaction counts
//	branch element  offset of the key from the element (4), length of the key (4), page ID (8)
//	leaf element    flags (4), offset of the key from the element (4), lengths of the key and of the value after it (4 each)
//	bucket          ID of the root page (8), sequence (8); if the ID is 0, the page follows
const (
	boltHeaderSize  = 16 // of a page, of an element, and of a bucket
	boltMetaSize    = 64
	boltBranchFlags = 1
	boltLeafFlags   = 2
)

var native = binary.NativeEndian

// boltFile is the content of a bbolt file.
type boltFile struct {
	content  []byte
	pageSize uint64
	visited  map[uint64]bool // page IDs
}

// decodeStableFile returns the verified records in the content of a stable store's file. Its errors wrap ErrStable.
func decodeStableFile(content []byte) (map[string][]byte, error) {
	f := boltFile{content: content, pageSize: uint64(os.Getpagesize()), visited: map[uint64]bool{}}
	var newest []byte
	for id := range uint64(2) {
		meta := validMeta(subslice(f.content, id*f.pageSize+boltHeaderSize, boltMetaSize))
		if meta == nil {
			continue
		}
		if f.pageSize = uint64(native.Uint32(meta[8:])); newest == nil || native.Uint64(meta[48:]) > native.Uint64(newest[48:]) {
			newest = meta
		}
	}
	if newest == nil {
		return nil, fmt.Errorf("%w: the file has no valid meta page", ErrStable)
	}
	var records map[string][]byte
	intact := f.walkBucket(newest[16:32], func(name, bucket []byte) bool {
		if string(name) != string(stableBucket) {
			return true
		}
		records = map[string][]byte{}
		return f.walkBucket(bucket, func(key, value []byte) bool {
			records[string(key)] = value
			return isIntactRecord(key, value)
		})
	})
	if !intact || records == nil {
		return nil, fmt.Errorf("%w: a page or a record is invalid", ErrStable)
	}
	return records, nil
}

// validMeta returns a meta that matches its checksum, or nil. It corrects one flipped bit, because the other meta may lack
// the latest write, such as a vote.
func validMeta(found []byte) []byte {
	meta := slices.Clone(found)
	isValid := func() bool {
		sum := fnv.New64a()
		_, _ = sum.Write(meta[:56])
		return sum.Sum64() == native.Uint64(meta[56:])
	}
	if meta == nil || isValid() {
		return meta
	}
	for bit := range 8 * len(meta) {
		if meta[bit/8] ^= 1 << (bit % 8); isValid() {
			return meta
		}
		meta[bit/8] = found[bit/8]
	}
	return nil
}

// subslice returns length bytes of b from an offset on, or nil if b is too short.
func subslice(b []byte, offset, length uint64) []byte {
	if offset > uint64(len(b)) || length > uint64(len(b))-offset {
		return nil
	}
	return b[offset : offset+length]
}

// walkBucket calls visit for each record of a bucket. It returns false if visit does, or if the bucket is malformed.
func (f *boltFile) walkBucket(bucket []byte, visit func(key, value []byte) bool) bool {
	if len(bucket) < boltHeaderSize {
		return false
	}
	if root := native.Uint64(bucket); root != 0 {
		return f.walkPageID(root, visit)
	}
	return f.walkPage(bucket[boltHeaderSize:], visit)
}

func (f *boltFile) walkPageID(id uint64, visit func(key, value []byte) bool) bool {
	if f.visited[id] || id >= uint64(len(f.content))/max(f.pageSize, 1) {
		return false
	}
	f.visited[id] = true
	page := f.content[id*f.pageSize:]
	return len(page) >= boltHeaderSize && native.Uint64(page) == id && f.walkPage(page, visit)
}

// walkPage walks the page at the start of b.
func (f *boltFile) walkPage(b []byte, visit func(key, value []byte) bool) bool {
	if len(b) < boltHeaderSize {
		return false
	}
	flags, count := native.Uint16(b[8:]), uint64(native.Uint16(b[10:]))
	for i := range count {
		offset := (1 + i) * boltHeaderSize
		e := subslice(b, offset, boltHeaderSize)
		if e == nil {
			return false
		}
		keyOffset := uint64(native.Uint32(e))
		if flags == boltLeafFlags {
			keyOffset = uint64(native.Uint32(e[4:]))
		}
		if i == 0 && keyOffset != count*boltHeaderSize { // the first key follows the elements, which confirms their number
			return false
		}
		if flags == boltBranchFlags {
			if !f.walkPageID(native.Uint64(e[8:]), visit) {
				return false
			}
			continue
		}
		keySize := uint64(native.Uint32(e[8:]))
		record := subslice(b, offset+keyOffset, keySize+uint64(native.Uint32(e[12:])))
		if record == nil || !visit(record[:keySize], record[keySize:]) {
			return false
		}
	}
	return flags == boltBranchFlags || flags == boltLeafFlags
}
