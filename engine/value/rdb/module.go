package rdb

import (
	"fmt"
	"slices"
)

// A module's value is the number of its type, parts that are marked with what they are, and an end. Redis stores JSON documents so, and
// filters and sketches.

// moduleNumber9 is the number that moduleName reads.
func moduleNumber9(name string, version uint64) (n uint64) {
	for i := range name {
		for letter := range uint64(64) {
			if moduleLetters[letter] == name[i] {
				n = n<<6 | letter
			}
		}
	}
	return n<<10 | version
}

// knownModules are the numbers of the types of which a value can be made.
var knownModules = []uint64{
	documentType, binaryDocumentType, sharedDocumentType, filterType, countsType, sizedCountsType, seededCountsType, topType, seededTopType,
	cuckooType, tdigestType,
}

// foreignModule names a type of which no value can be made, with its version if other versions can be read.
func foreignModule(number uint64) string {
	if slices.ContainsFunc(knownModules, func(known uint64) bool { return known>>10 == number>>10 }) {
		return fmt.Sprintf("%s in version %d", moduleName(number), number&1023)
	}
	return moduleName(number)
}

// module reads a module's value.
func (r *reader) module() (Object, error) {
	number, err := r.numeral()
	if err != nil {
		return Object{}, err
	}
	switch number {
	case documentType, binaryDocumentType, sharedDocumentType:
		return r.document(number)
	case filterType:
		return r.filter()
	case countsType, sizedCountsType, seededCountsType:
		return r.counts(number)
	case cuckooType:
		return r.cuckoo()
	case tdigestType:
		return r.tdigest()
	case topType, seededTopType:
		return r.top(number)
	}
	return Object{}, fmt.Errorf("%w: a value of the module %s", ErrFormat, foreignModule(number))
}

// numeral reads a number in the form of a length.
func (r *reader) numeral() (uint64, error) {
	n, special, err := r.length()
	if err == nil && special {
		err = fmt.Errorf("%w: a string where a number belongs", ErrFormat)
	}
	return n, err
}
