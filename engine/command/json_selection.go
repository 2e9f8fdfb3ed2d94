package command

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/document"
)

// costPerVisit is the script cost of visiting one JSON value or one Top-K item.
const costPerVisit = 8

// errNoDocument is the reply of a JSON command that requires an existing key.
const errNoDocument = "ERR could not perform this operation on a key that doesn't exist"

// jsonSelection holds the document at a key and the values that a path selects in it. Its methods write replies and
// errors to w.
type jsonSelection struct {
	tx       *keyspace.Tx
	w        reply.Writer
	budget   *document.Budget // shared by the whole command
	key      []byte
	expire   int64          // the key's expiry, which is retained when the document is stored
	doc      *document.Tree // nil if the key does not exist
	pathText []byte         // the path as the client sent it
	path     *document.Path
	values   *document.Tree // doc, or the results of a projection
	offsets  []int          // offsets of the selected values in values
	isEdited bool           // the command changes a part of the document
}

var rootPath = []byte{'.'}

// newJSONBudget returns the work and memory budget for one JSON command at the entry's feature level.
func newJSONBudget(tx *keyspace.Tx) *document.Budget {
	return &document.Budget{Legacy: tx.Level() < levelBoundedValues}
}

// selectPath looks up the document at key and evaluates path in it. A missing key is not an error; s.doc is then nil.
// On failure selectPath writes the error and returns false.
func selectPath(tx *keyspace.Tx, key, path []byte, w reply.Writer) (s jsonSelection, ok bool) {
	return selectWith((*document.Budget).ParsePath, tx, key, path, w)
}

// selectQuery is like selectPath, but also accepts projections.
func selectQuery(tx *keyspace.Tx, key, path []byte, w reply.Writer) (s jsonSelection, ok bool) {
	return selectWith((*document.Budget).ParseQuery, tx, key, path, w)
}

type pathParser func(b *document.Budget, text []byte) (*document.Path, error)

// selectWith implements selectPath and selectQuery with the given parser.
func selectWith(parse pathParser, tx *keyspace.Tx, key, path []byte, w reply.Writer) (s jsonSelection, ok bool) {
	s = jsonSelection{tx: tx, w: w, budget: newJSONBudget(tx), key: key}
	if !s.parsePath(parse, path) || !s.lookUp() {
		return s, false
	}
	return s, s.doc == nil || s.find()
}

// pathOrRoot returns args[i], or the root path if there is no such argument.
func pathOrRoot(args [][]byte, i int) []byte {
	if len(args) > i {
		return args[i]
	}
	return rootPath
}

// check reports whether err is nil. Otherwise it writes err as the reply.
func (s *jsonSelection) check(err error) bool {
	if err != nil {
		s.w.Error("ERR " + err.Error())
	}
	return err == nil
}

// charge counts the work done since budget.Work equalled before toward a script's budget, and toward the replay time
// that triggers a checkpoint.
func (s *jsonSelection) charge(before int) {
	work := s.budget.Work - before
	s.tx.Work(work / stepsPerShortCommand)
	if s.budget.Legacy {
		s.tx.StriveMore(work * costPerVisit)
	} else {
		s.tx.Strive(work * bytesPerStep)
	}
}

// parsePath parses text into s.path. On failure it writes the error and returns false.
func (s *jsonSelection) parsePath(parse pathParser, text []byte) (ok bool) {
	defer s.charge(s.budget.Work)
	var err error
	s.pathText = text
	s.path, err = parse(s.budget, text)
	return s.check(err)
}

// lookUp opens the document at s.key, if the key exists. On failure it writes the error and returns false.
func (s *jsonSelection) lookUp() (ok bool) {
	e, found := s.tx.Get(s.tx.DB(), s.key)
	if !found {
		return true
	}
	if e.Kind != value.JSON {
		s.w.Error(reply.WrongType)
		return false
	}
	return s.open(e)
}

// open sets s.doc to the document in e, and returns false if the command cannot continue. A document that is not stored
// in pieces was validated when it was read from disk.
func (s *jsonSelection) open(e keyspace.Entry) (ok bool) {
	s.expire = e.Expire
	switch {
	case !e.Long():
		s.doc = document.Open(e.Value, s.budget)
		s.tx.IndexDocument(s.doc, s.tx.DB(), s.key, e)
		return true
	case !s.budget.Legacy:
		s.doc = document.OpenPieces(s.pieces(), s.budget)
		s.tx.IndexDocument(s.doc, s.tx.DB(), s.key, e)
		return s.check(s.budget.Err())
	}
	doc := s.tx.Whole(s.tx.DB(), s.key, e)
	s.doc = document.Open(doc, s.budget)
	return s.check(document.Check(doc))
}

// splitDocument is a document that is in pieces only because it was changed in part. It costs no more work than in one piece.
type splitDocument struct{ *collection.String }

func (splitDocument) HasFreePieces() {}

// pieces opens the document at s.key, which is stored in pieces.
func (s *jsonSelection) pieces() document.Source {
	long := s.tx.LongString(s.tx.DB(), s.key)
	if s.tx.Level() >= levelFreeDocumentPieces && long.Len() <= collection.LargeString {
		return splitDocument{long}
	}
	return long
}

// find evaluates s.path in s.doc, and sets s.values and s.offsets. On failure it writes the error and returns false.
func (s *jsonSelection) find() (ok bool) {
	defer s.charge(s.budget.Work)
	var err error
	if s.path.IsProjection() {
		s.values, s.offsets, err = s.doc.Project(s.path)
	} else {
		s.values = s.doc
		s.offsets, err = s.doc.Find(s.path)
	}
	return s.check(err)
}

// head returns the head of the i-th selected value; see document.Tree.Head.
func (s *jsonSelection) head(i int) []byte { return s.values.Head(s.offsets[i]) }

// printablePath returns the path for use in an error: truncated, valid UTF-8, and without control characters.
func (s *jsonSelection) printablePath() string {
	return strings.Map(func(r rune) rune {
		if r < ' ' {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(string(s.pathText[:min(len(s.pathText), 200)]), "?"))
}

// replyPathMissing writes the error that the path does not exist. If mismatch is not empty, the error names it as an
// alternative cause, as in "or not an array".
func (s *jsonSelection) replyPathMissing(mismatch string) {
	if mismatch != "" {
		mismatch = " or " + mismatch
	}
	s.w.Error("ERR Path '" + s.printablePath() + "' does not exist" + mismatch)
}

// matchingOffsets returns the offsets of the selected values that satisfy fits, sorted and without duplicates.
func (s *jsonSelection) matchingOffsets(fits func(head []byte) bool) []int {
	s.budget.Hold(8 * len(s.offsets))
	return slices.DeleteFunc(document.Places(s.offsets), func(at int) bool { return !fits(s.doc.Head(at)) })
}

func anyNode([]byte) bool { return true }

// edit applies op at the sorted offsets and returns the new document, without storing it. On failure it writes the
// error and returns nil.
func (s *jsonSelection) edit(offsets []int, op document.Operation) *document.Tree {
	doc, errMsg := s.editOrError(offsets, op)
	if errMsg != "" {
		s.w.Error(errMsg)
	}
	return doc
}

// prepare readies an edited document for store. If the document is small enough to be stored in one piece, prepare
// copies it, so that it no longer refers to the stored one. On failure it writes the error and returns false.
func (s *jsonSelection) prepare(doc *document.Tree) (_ *document.Tree, ok bool) {
	if doc.CanCommit() && doc.Size() <= s.tx.MaxUnsplit() {
		doc = document.New(doc.Bytes(), s.budget)
	}
	return doc, s.budget.Legacy || s.check(s.budget.Err())
}

// store replaces the stored document with one that prepare returned. Neither may be read afterwards.
func (s *jsonSelection) store(doc *document.Tree) {
	tx := s.tx
	s.budget.Unlimit()
	if !doc.CanCommit() {
		tx.Put(tx.DB(), s.key, keyspace.Entry{Kind: value.JSON, Value: doc.Bytes(), Expire: s.expire})
		if s.isEdited {
			tx.SplitLater(tx.DB(), s.key, doc.Size())
		}
		return
	}
	tx.Rewrite(tx.DB(), s.key)
	stored := tx.Lengthen(tx.DB(), s.key)
	doc.Commit(stored)
	tx.KeepDocumentIndexes(tx.DB(), s.key, doc.UpdateIndexes(stored))
}

// apply applies op at the offsets, calls answer to write the reply while the old document is still readable, and stores
// the new document. On failure it writes the error instead and returns false.
func (s *jsonSelection) apply(offsets []int, op document.Operation, answer func()) bool {
	doc := s.edit(offsets, op)
	if doc == nil {
		return false
	}
	doc, ok := s.prepare(doc)
	if !ok {
		return false
	}
	s.budget.Unlimit()
	answer()
	s.store(doc)
	return true
}

// parseJSON parses a JSON argument and appends its encoding to dst. On failure it writes the error and returns false.
func parseJSON(dst, text []byte, w reply.Writer) ([]byte, bool) {
	node, err := document.Parse(dst, text)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return node, err == nil
}

// replyEach writes the reply for the selected values, and calls answer to write the result for a value that satisfies
// fits. For a JSONPath, the reply is an array, with null for the other values. For a legacy path, it is the result for
// the last value that satisfies fits; if there is none, replyEach calls replyPathMissing(mismatch).
func (s *jsonSelection) replyEach(fits func(head []byte) bool, mismatch string, answer func(i int)) {
	if !s.budget.Legacy && !s.check(s.budget.Err()) {
		return
	}
	s.budget.Unlimit()
	if !s.path.Old {
		s.w.Array(len(s.offsets))
		for i := range s.offsets {
			if fits(s.head(i)) {
				answer(i)
			} else {
				s.w.Null()
			}
		}
		return
	}
	for i := len(s.offsets) - 1; i >= 0; i-- {
		if fits(s.head(i)) {
			answer(i)
			return
		}
	}
	s.replyPathMissing(mismatch)
}

// keepFirstIfLegacy reduces the selection of a legacy path to its first value, which is the one that reads return.
func (s *jsonSelection) keepFirstIfLegacy() {
	if s.path.Old {
		s.offsets = s.offsets[:min(len(s.offsets), 1)]
	}
}

// isKind returns a predicate that matches nodes of the given kind.
func isKind(kind document.Kind) func([]byte) bool {
	return func(node []byte) bool { return document.KindOf(node) == kind }
}
