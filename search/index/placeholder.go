package index

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/source"
)

// A document that exceeds a limit, or cannot be read, is indexed as a placeholder, whose only posting has the reason. It expires,
// migrates and is removed like any document. A query that could see it fails, because its results may lack the document.

// placeholderFingerprint differs from the fingerprint of any values, so each change of a placeholder's key analyzes it again.
var placeholderFingerprint = source.Fingerprint{Vectors: math.MaxUint64, Others: math.MaxUint64}

// placeholder returns the contents of a document whose analysis has failed, or nil if Redis would not index it either. The posting has
// the length of the key, and the text for the error. That quotes only the key's start, so that a query need not read a long key.
func placeholder(key []byte, failure error) *analysis {
	var kind byte
	var text string
	if _, isTooLarge := errors.AsType[source.SizeError](failure); isTooLarge {
		kind, text = kindOversized, fmt.Sprintf("%.200q is too large to be indexed: %v; shrink or delete that key", key, failure)
	} else if errors.Is(failure, source.ErrUnreadable) {
		kind, text = kindUnreadable, fmt.Sprintf("%.200q cannot be read from disk; delete, overwrite or repair that key", key)
	} else {
		return nil
	}
	list, value := []byte{kind}, append(binary.AppendUvarint(nil, uint64(len(key))), text...)
	return &analysis{postings: []posting{{list: list, value: value}}, byList: map[string]int{string(list): 0}}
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

// Scope describes the documents that a query could see.
type Scope struct {
	Within    *roaring.Bitmap // nil for all documents
	Ignored   *roaring.Bitmap
	AllowsKey func(key []byte) bool // nil if all keys are allowed
	// ListsOversized is set if the query needs only the keys of the documents that are too large. An unreadable key still fails it,
	// because that may be no document.
	ListsOversized bool
}

// CheckComplete returns an error if the index has a placeholder within the scope.
func (s *Searcher) CheckComplete(scope Scope) error {
	if s.index.Failures == 0 {
		return nil
	}
	err := s.checkPlaceholders(kindUnreadable, scope)
	if err != nil || scope.ListsOversized {
		return err
	}
	return s.checkPlaceholders(kindOversized, scope)
}

// checkPlaceholders is CheckComplete for one kind of placeholders.
func (s *Searcher) checkPlaceholders(kind byte, scope Scope) error {
	return s.scanList([]byte{kind}, func(_ []byte, id uint32, value []byte) error {
		if scope.Ignored.Contains(id) || scope.Within != nil && !scope.Within.Contains(id) {
			return nil
		}
		d := varint.Decoder{Rest: value}
		d.Uvarint() // the length of the document
		keyBytes := int(d.Uvarint())
		if scope.AllowsKey != nil {
			if err := s.budget.Grow(keyBytes); err != nil {
				return err
			}
			defer s.budget.Shrink(keyBytes)
			record, err := s.Record(id)
			if err != nil || !scope.AllowsKey(record.Key) {
				return err
			}
		}
		return fmt.Errorf("the results may be incomplete, because %s", d.Rest)
	})
}
