package rdb

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// A module value consists of a module ID, which encodes the name and version of its type, a sequence of tagged fields, and an end
// tag. Redis stores JSON documents, filters and sketches in this way.

// makeModuleID returns the module ID for a nine-character type name and a version. moduleName is its inverse.
func makeModuleID(name string, version uint64) (n uint64) {
	for i := range name {
		for letter := range uint64(64) {
			if moduleNameAlphabet[letter] == name[i] {
				n = n<<6 | letter
			}
		}
	}
	return n<<10 | version
}

// moduleType is the RDB format of a module type. Exactly one of its encoders is set.
type moduleType struct {
	ids          []uint64                                         // the module IDs that can be decoded
	read         func(r *reader, id uint64) (Object, error)       // decodes the fields after the ID
	appendWhole  func(dst, value []byte) ([]byte, error)          // encodes a value that is in memory
	appendSketch func(dst []byte, s sketchSource) ([]byte, error) // encodes a value that may be larger than memory
}

// moduleTypes has the format of each kind for which value.Kind.IsModule is true.
var moduleTypes = [value.Newest + 1]moduleType{
	value.JSON: {
		ids: []uint64{documentType, binaryDocumentType, sharedDocumentType}, read: (*reader).readDocument,
		appendWhole: func(dst, tree []byte) ([]byte, error) { return appendDocument(dst, tree), nil },
	},
	value.Bloom:   {ids: []uint64{bloomType}, read: (*reader).readBloom, appendSketch: appendBloom},
	value.Counts:  {ids: []uint64{countMinType, sizedCountMinType, seededCountMinType}, read: (*reader).readCountMin, appendSketch: appendCountMin},
	value.Top:     {ids: []uint64{topKType, seededTopKType}, read: (*reader).readTopK, appendSketch: appendTopK},
	value.Cuckoo:  {ids: []uint64{cuckooType}, read: (*reader).readCuckoo, appendSketch: appendCuckoo},
	value.TDigest: {ids: []uint64{tdigestType}, read: (*reader).readTDigest, appendWhole: appendTDigest},
}

// findModuleType returns the type with a module ID, or nil if values with that ID cannot be decoded.
func findModuleType(id uint64) *moduleType {
	for i := range moduleTypes {
		if slices.Contains(moduleTypes[i].ids, id) {
			return &moduleTypes[i]
		}
	}
	return nil
}

// appendModuleValue appends the module ID and the fields of an object of a module type.
func appendModuleValue(dst []byte, o Object) ([]byte, error) {
	t := &moduleTypes[o.Kind]
	if t.appendSketch != nil {
		return t.appendSketch(dst, sketchInMemory(o.String))
	}
	return t.appendWhole(dst, o.String)
}

// describeModule returns the name of an unsupported module type for messages. It includes the version if other versions of the type
// are supported.
func describeModule(id uint64) string {
	for i := range moduleTypes {
		if slices.ContainsFunc(moduleTypes[i].ids, func(known uint64) bool { return known>>10 == id>>10 }) {
			return fmt.Sprintf("%s in version %d", moduleName(id), id&1023)
		}
	}
	return moduleName(id)
}

// readModuleValue reads a module ID and the value that follows it.
func (r *reader) readModuleValue() (Object, error) {
	id, err := r.readNumber()
	if err != nil {
		return Object{}, err
	}
	if t := findModuleType(id); t != nil {
		return t.read(r, id)
	}
	return Object{}, fmt.Errorf("%w: a value of the unsupported module %s", ErrFormat, describeModule(id))
}

// readNumber reads an integer that is encoded as a length. It rejects the special forms of a string.
func (r *reader) readNumber() (uint64, error) {
	n, special, err := r.readLength()
	if err == nil && special {
		err = fmt.Errorf("%w: expected a number, found a string", ErrFormat)
	}
	return n, err
}
