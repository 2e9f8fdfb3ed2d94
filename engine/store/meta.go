package store

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/larder-db/larder/internal/varint"
)

// Meta is the metadata of a checkpoint. It becomes durable atomically with the checkpoint's records.
type Meta struct {
	Index, Term        uint64 // A, the last entry that the store contains, and its term
	Configuration      []byte // the Raft configuration at A, opaque here
	ConfigurationIndex uint64
	State              []byte // the keyspace's own state at A, opaque here
}

// Layout of the meta record; integers are uvarints:
//
//	version  1 byte
//	in version 2, the list of value files: its length in bytes; for each file its number, bytes of records, bytes of the footer, records
//	in version 3, the same list, with the bytes of the dictionary after the records
//	index, term, configuration index
//	configuration: length, bytes
//	state: the rest
//
// A store without value files has version 1, and one without dictionaries version 2. Releases refuse the versions that they do not know.
// Versions 4 (the lowest that is written), 5 (checkpoint_heads.go) and 6 (stamps.go) are only a prefix to a record of version 1 to 3. Each implies
// the lower ones. The prefix of version 6 also has the last number of a file or a stamp.
//
// Version 7 is a further prefix, which is written if a file's dictionaryID is not notShared (shared_dictionary.go):
//
//	length of the rest; number of distinct values of dictionaryID; these values; for each value file the index of its value
const (
	metaVersion              = 1
	metaVersionValueFiles    = 2
	metaVersionDictionaries  = 3
	metaVersionFinalized     = 4
	metaVersionReplacedHeads = 5
	metaVersionStamps        = 6
	metaVersionShared        = 7
)

// appendDictionaryIDs appends the prefix of version 7, if the files need it.
func appendDictionaryIDs(b []byte, files []*valueFile) []byte {
	if !slices.ContainsFunc(files, func(f *valueFile) bool { return f.dictionaryID != notShared }) {
		return b
	}
	var ids, indexes []uint64
	for _, f := range files {
		if !slices.Contains(ids, f.dictionaryID) {
			ids = append(ids, f.dictionaryID)
		}
		indexes = append(indexes, uint64(slices.Index(ids, f.dictionaryID)))
	}
	return appendField(append(b, metaVersionShared), varint.Append(nil, slices.Concat([]uint64{uint64(len(ids))}, ids, indexes)...))
}

// splitDictionaryIDs returns the contents of the prefix of version 7, or nil, and the meta record without that prefix.
func splitDictionaryIDs(b []byte) (prefix, rest []byte) {
	if len(b) == 0 || b[0] != metaVersionShared {
		return nil, b
	}
	prefix, rest, _ = readField(b[1:]) // after an error, the record is empty
	return prefix, rest
}

// decodeDictionaryIDs sets the dictionaryID of all files from the prefix of version 7, and reports whether that is well-formed.
func decodeDictionaryIDs(prefix []byte, files []*valueFile) (ok bool) {
	var count, index uint64
	if prefix, ok = readUvarints(prefix, &count); !ok || count > uint64(len(prefix)) {
		return false
	}
	ids := make([]uint64, count)
	for i := range ids {
		prefix, _ = readUvarints(prefix, &ids[i]) // after an error, no index is left
	}
	for _, f := range files {
		if prefix, ok = readUvarints(prefix, &index); !ok || index >= count {
			return false
		}
		f.dictionaryID = ids[index]
	}
	return len(prefix) == 0
}

func appendMeta(b []byte, m Meta, files ...*valueFile) []byte {
	if len(files) == 0 {
		b = append(b, metaVersion)
	} else {
		var list []byte
		version := byte(metaVersionValueFiles)
		if slices.ContainsFunc(files, func(f *valueFile) bool { return f.dictionarySize > 0 }) {
			version = metaVersionDictionaries
		}
		for _, f := range files {
			list = varint.Append(list, f.number, f.dataSize, f.footerSize, f.records)
			if version == metaVersionDictionaries {
				list = varint.Append(list, f.dictionarySize)
			}
		}
		b = append(varint.Append(append(b, version), uint64(len(list))), list...)
	}
	b = binary.AppendUvarint(b, m.Index)
	b = binary.AppendUvarint(b, m.Term)
	b = binary.AppendUvarint(b, m.ConfigurationIndex)
	b = binary.AppendUvarint(b, uint64(len(m.Configuration)))
	b = append(b, m.Configuration...)
	return append(b, m.State...)
}

// splitVersionPrefix returns a meta record without the prefixes of version 4 to 7, and the number in the prefix of version 6.
func splitVersionPrefix(b []byte) (rest []byte, lastNumber uint64) {
	switch _, b = splitDictionaryIDs(b); {
	case len(b) == 0:
	case b[0] == metaVersionFinalized || b[0] == metaVersionReplacedHeads:
		b = b[1:]
	case b[0] == metaVersionStamps:
		b, _ = readUvarints(b[1:], &lastNumber) // after an error, the record is empty
	}
	return b, lastNumber
}

// splitMeta checks the version of a meta record, and returns its list of value files and the fields after the list.
func splitMeta(b []byte) (list, fields []byte, err error) {
	switch b, _ = splitVersionPrefix(b); {
	case len(b) == 0:
		return nil, nil, fmt.Errorf("%w: the meta record is empty", ErrCorrupt)
	case b[0] == metaVersion:
		return nil, b[1:], nil
	case b[0] != metaVersionValueFiles && b[0] != metaVersionDictionaries:
		return nil, nil, fmt.Errorf("store: meta record of version %d, this build knows %d: run the release that wrote it", b[0], metaVersionShared)
	}
	var length uint64
	b, ok := readUvarints(b[1:], &length)
	if !ok || length > uint64(len(b)) {
		return nil, nil, fmt.Errorf("%w: the meta record ends early", ErrCorrupt)
	}
	return b[:length], b[length:], nil
}

// decodeValueFiles returns the value files that a meta record lists.
func decodeValueFiles(b []byte) (files []*valueFile, err error) {
	list, _, err := splitMeta(b)
	ids, _ := splitDictionaryIDs(b)
	b, _ = splitVersionPrefix(b)
	for len(list) > 0 {
		f, ok := new(valueFile), false
		list, ok = readUvarints(list, &f.number, &f.dataSize, &f.footerSize, &f.records)
		if ok && b[0] == metaVersionDictionaries {
			list, ok = readUvarints(list, &f.dictionarySize)
		}
		if !ok || f.dataSize == 0 || len(files) > 0 && f.number <= files[len(files)-1].number {
			return nil, fmt.Errorf("%w: the meta record has a malformed list of value files", ErrCorrupt)
		}
		files = append(files, f)
	}
	if err == nil && ids != nil && !decodeDictionaryIDs(ids, files) {
		return nil, fmt.Errorf("%w: the meta record has a malformed list of dictionaries", ErrCorrupt)
	}
	return files, err
}

// decodeMeta decodes a meta record. The result does not alias b.
func decodeMeta(b []byte) (m Meta, err error) {
	if _, b, err = splitMeta(b); err != nil {
		return m, err
	}
	var length uint64
	for _, field := range []*uint64{&m.Index, &m.Term, &m.ConfigurationIndex, &length} {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return Meta{}, fmt.Errorf("%w: the meta record ends early", ErrCorrupt)
		}
		*field, b = v, b[n:]
	}
	if length > uint64(len(b)) {
		return Meta{}, fmt.Errorf("%w: the meta record ends early", ErrCorrupt)
	}
	m.Configuration = append([]byte(nil), b[:length]...)
	m.State = append([]byte(nil), b[length:]...)
	return m, nil
}
