package index

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/source"
)

// A document that exceeds a limit, or cannot be read, is indexed as a placeholder. That has a posting with the reason, and those of
// the fields that fit. It expires, migrates and is removed like any document. A query that could match it fails (incomplete.go), so
// a placeholder is never among the results.

// The versions of the placeholders in a Store.
const (
	noPlaceholders      = iota // documents that are too large are missing
	emptyPlaceholders          // placeholders have no fields
	currentPlaceholders        // they have the fields that fit
)

// placeholderFingerprint differs from the fingerprint of any values, so each change of a placeholder's key analyzes it again.
var placeholderFingerprint = source.Fingerprint{Vectors: math.MaxUint64, Others: math.MaxUint64}

// placeholder returns the contents of a document whose analysis has failed, or nil if Redis would not index it either. The posting for
// the reason has the length of the key, and the text for the error. That quotes only the key's start, so that a query need not read a
// long key.
func placeholder(def *schema.Definition, key []byte, x *source.Fields, failure error, stems *stemCache) *analysis {
	reason := func(format string, args ...any) []byte {
		return fmt.Appendf(binary.AppendUvarint(nil, uint64(len(key))), format, args...)
	}
	if errors.Is(failure, source.ErrUnreadable) {
		a := &analysis{byList: map[string]int{}}
		a.addUncounted([]byte{kindUnreadable}, reason("%.200q cannot be read from disk; delete, overwrite or repair that key", key))
		return a
	}
	if !source.IsTooLarge(failure) {
		return nil
	}
	a, err := analyzeSmallFields(def, x, failure, stems)
	if err != nil {
		return nil
	}
	omitted := []byte{}
	for _, field := range x.Omitted {
		omitted = binary.AppendUvarint(omitted, uint64(field))
	}
	a.addUncounted([]byte{kindOmitted}, omitted)
	a.addUncounted([]byte{kindOversized}, reason("%.200q is too large to be indexed: %v; shrink or delete that key", key, failure))
	return a
}

// analyzeSmallFields omits fields of a document that is too large, and converts the others. An error means that one has an invalid value.
func analyzeSmallFields(def *schema.Definition, x *source.Fields, failure error, stems *stemCache) (a *analysis, err error) {
	var buf []float32
	for _, f := range def.Fields {
		if f.Type == schema.Vector && source.IsTooLarge(x.EachVector(f, &buf, func([]float32) {})) {
			x.Omit(f.Number)
		}
	}
	for err = failure; ; {
		if errors.Is(err, errTooManyPostings) {
			x.OmitLargest(x.Bytes() / 2) // so all attempts together cost at most twice as much as the first
		}
		if a, err = analyzeValues(def, x, stems); !errors.Is(err, errTooManyPostings) {
			return a, err
		}
	}
}

// EachUnreadableKey calls visit with the key of each placeholder that stands for damage.
func (s *Store) EachUnreadableKey(visit func(key []byte)) (err error) {
	for _, x := range s.Indexes() {
		err = errors.Join(err, each(s.db, appendKey(nil, x.number, []byte{kindUnreadable}), func(posting, _ []byte) error {
			_, id := splitPostingKey(posting)
			key, err := s.keyOf(x.number, id)
			if err == nil {
				visit(key)
			}
			return err
		}))
	}
	return err
}

// keyOf returns the whole key of a document, as of the last Batch.
func (s *Store) keyOf(number, id uint32) (key []byte, err error) {
	found := false
	err = get(s.db, appendPostingKey(nil, number, []byte{kindRecord}, id), func(value []byte) error {
		record, err := decodeRecord(value)
		key, found = bytes.Clone(record.Key), true
		return err
	})
	if err == nil && !found {
		err = errDamaged
	}
	return key, err
}
