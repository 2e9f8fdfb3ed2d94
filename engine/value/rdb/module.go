package rdb

import (
	"fmt"
	"slices"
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

// knownModules lists the IDs of the module types that can be decoded.
var knownModules = []uint64{
	documentType, binaryDocumentType, sharedDocumentType, bloomType, countMinType, sizedCountMinType, seededCountMinType, topKType, seededTopKType,
	cuckooType, tdigestType,
}

// describeModule returns the name of an unsupported module type for messages. It includes the version if other versions of the type
// are supported.
func describeModule(id uint64) string {
	if slices.ContainsFunc(knownModules, func(known uint64) bool { return known>>10 == id>>10 }) {
		return fmt.Sprintf("%s in version %d", moduleName(id), id&1023)
	}
	return moduleName(id)
}

// readModuleValue reads a module ID and the value that follows it.
func (r *reader) readModuleValue() (Object, error) {
	id, err := r.readNumber()
	if err != nil {
		return Object{}, err
	}
	switch id {
	case documentType, binaryDocumentType, sharedDocumentType:
		return r.readDocument(id)
	case bloomType:
		return r.readBloom()
	case countMinType, sizedCountMinType, seededCountMinType:
		return r.readCountMin(id)
	case cuckooType:
		return r.readCuckoo()
	case tdigestType:
		return r.readTDigest()
	case topKType, seededTopKType:
		return r.readTopK(id)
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
