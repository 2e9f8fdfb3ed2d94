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

// effortOfLooking is what a script pays for a value that a path looks at, in bytes of a string.
const effortOfLooking = 8

// noDocument answers a command on a key that is not there.
const noDocument = "ERR could not perform this operation on a key that doesn't exist"

// selection is what a path selects in the document of a key.
type selection struct {
	tx     *keyspace.Tx
	w      reply.Writer
	budget *document.Budget // of the whole command
	key    []byte
	expire int64
	doc    *document.Tree // nil: the key is not there
	text   []byte         // the path
	path   *document.Path
	values *document.Tree // doc, or the results of a projection
	places []int          // offsets in values
}

var rootPath = []byte{'.'}

func newJSONBudget(tx *keyspace.Tx) *document.Budget {
	return &document.Budget{Legacy: tx.Level() < boundedValues}
}

// choose looks up a document and the places of a path. ok is false if it has answered an error.
func choose(tx *keyspace.Tx, key, path []byte, w reply.Writer) (s selection, ok bool) {
	return chooseBy((*document.Budget).ParsePath, tx, key, path, w)
}

// query is choose for the commands that take projections too.
func query(tx *keyspace.Tx, key, path []byte, w reply.Writer) (s selection, ok bool) {
	return chooseBy((*document.Budget).ParseQuery, tx, key, path, w)
}

type pathParser func(b *document.Budget, text []byte) (*document.Path, error)

func chooseBy(parse pathParser, tx *keyspace.Tx, key, path []byte, w reply.Writer) (s selection, ok bool) {
	s = selection{tx: tx, w: w, budget: newJSONBudget(tx), key: key}
	if !s.parsePath(parse, path) || !s.lookUp() {
		return s, false
	}
	return s, s.doc == nil || s.find()
}

// pathOr is the argument at i, or the whole document.
func pathOr(args [][]byte, i int) []byte {
	if len(args) > i {
		return args[i]
	}
	return rootPath
}

// succeeded answers an error, if there is one.
func (s *selection) succeeded(err error) bool {
	if err != nil {
		s.w.Error("ERR " + err.Error())
	}
	return err == nil
}

// charge counts the work since the budget stood at before toward a script's budget, and toward the replay time that triggers a checkpoint.
func (s *selection) charge(before int) {
	work := s.budget.Work - before
	s.tx.Work(work / stepsPerShortCommand)
	if s.budget.Legacy {
		s.tx.StriveMore(work * effortOfLooking)
	} else {
		s.tx.Strive(work * bytesPerStep)
	}
}

func (s *selection) parsePath(parse pathParser, text []byte) (ok bool) {
	defer s.charge(s.budget.Work)
	var err error
	s.text = text
	s.path, err = parse(s.budget, text)
	return s.succeeded(err)
}

func (s *selection) lookUp() (ok bool) {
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

// open opens the document of an entry. One that is not stored in pieces was checked when it was read from the disk.
func (s *selection) open(e keyspace.Entry) (ok bool) {
	s.expire = e.Expire
	switch {
	case !e.Long():
		s.doc = document.Open(e.Value, s.budget)
		return true
	case !s.budget.Legacy:
		s.doc = document.OpenPieces(s.tx.LongString(s.tx.DB(), s.key), s.budget)
		return s.succeeded(s.budget.Err())
	}
	doc := s.tx.Whole(s.tx.DB(), s.key, e)
	if doc == nil { // the transaction may not wait, and its reply is not used
		return false
	}
	s.doc = document.Open(doc, s.budget)
	return s.succeeded(document.Check(doc))
}

func (s *selection) find() (ok bool) {
	defer s.charge(s.budget.Work)
	var err error
	if s.path.IsProjection() {
		s.values, s.places, err = s.doc.Project(s.path)
	} else {
		s.values = s.doc
		s.places, err = s.doc.Find(s.path)
	}
	return s.succeeded(err)
}

// head is the beginning of the i-th value; see document.Tree.Head.
func (s *selection) head(i int) []byte { return s.values.Head(s.places[i]) }

// plainPath is the path for an error, on one line.
func (s *selection) plainPath() string {
	return strings.Map(func(r rune) rune {
		if r < ' ' {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(string(s.text[:min(len(s.text), 200)]), "?"))
}

// missing answers that the path selects nothing, or, with what, nothing that fits.
func (s *selection) missing(what string) {
	if what != "" {
		what = " or " + what
	}
	s.w.Error("ERR Path '" + s.plainPath() + "' does not exist" + what)
}

// fitting returns the selected places whose nodes fit, sorted and each once.
func (s *selection) fitting(fits func(head []byte) bool) []int {
	s.budget.Hold(8 * len(s.places))
	return slices.DeleteFunc(document.Places(s.places), func(at int) bool { return !fits(s.doc.Head(at)) })
}

func anyNode([]byte) bool { return true }

// edit returns the document with changed places, which are sorted; nil: it has answered an error. Nothing is stored yet.
func (s *selection) edit(places []int, op document.Operation) *document.Tree {
	doc, wrong := s.editOrError(places, op)
	if wrong != "" {
		s.w.Error(wrong)
	}
	return doc
}

// prepare makes a document that is to be stored whole independent of the stored one. ok is false if it has answered an error.
func (s *selection) prepare(doc *document.Tree) (_ *document.Tree, ok bool) {
	if doc.CanCommit() && doc.Size() <= collection.LargeString {
		doc = document.New(doc.Bytes(), s.budget)
	}
	return doc, s.budget.Legacy || s.succeeded(s.budget.Err())
}

// store replaces the stored document with a prepared one. Neither may be read afterwards.
func (s *selection) store(doc *document.Tree) {
	tx := s.tx
	s.budget.Unlimit()
	if !doc.CanCommit() {
		tx.Put(tx.DB(), s.key, keyspace.Entry{Kind: value.JSON, Value: doc.Bytes(), Expire: s.expire})
		return
	}
	tx.Rewrite(tx.DB(), s.key)
	doc.Commit(tx.Lengthen(tx.DB(), s.key))
}

// apply changes places, lets answer reply while the old document can still be read, and stores the new one. It returns false if it has answered an error
// instead.
func (s *selection) apply(places []int, op document.Operation, answer func()) bool {
	doc := s.edit(places, op)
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

// parseJSON reads a value that a client has given.
func parseJSON(dst, text []byte, w reply.Writer) ([]byte, bool) {
	node, err := document.Parse(dst, text)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return node, err == nil
}

// each answers with an element for each place of a JSONPath, or with that of the last place where what fits. An older path without one is an error.
func (s *selection) each(fits func(head []byte) bool, what string, answer func(i int)) {
	if !s.budget.Legacy && !s.succeeded(s.budget.Err()) {
		return
	}
	s.budget.Unlimit()
	if !s.path.Old {
		s.w.Array(len(s.places))
		for i := range s.places {
			if fits(s.head(i)) {
				answer(i)
			} else {
				s.w.Null()
			}
		}
		return
	}
	for i := len(s.places) - 1; i >= 0; i-- {
		if fits(s.head(i)) {
			answer(i)
			return
		}
	}
	s.missing(what)
}

// first leaves the first place of an older path, which is the one that is read.
func (s *selection) first() {
	if s.path.Old {
		s.places = s.places[:min(len(s.places), 1)]
	}
}

func isKind(kind document.Kind) func([]byte) bool {
	return func(node []byte) bool { return document.KindOf(node) == kind }
}
