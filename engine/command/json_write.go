package command

import (
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/document"
)

// effortOfNarrowing is what a script pays for a byte of a value with the option FPHA, in bytes of a string.
const effortOfNarrowing = 64

func jsonSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var onlyNew, onlyOld bool
	precision := -1
	for i := 4; i < len(args); i++ {
		switch arg := args[i]; {
		case isWord(arg, "FPHA") && precision < 0 && i+1 < len(args):
			i++
			if precision = slices.IndexFunc(document.Precisions, func(p document.Precision) bool { return isWord(args[i], p.Name) }); precision < 0 {
				w.Error("ERR invalid FPHA type")
				return
			}
		case isWord(arg, "FORMAT") && i+1 < len(args) && tx.Level() >= exactModules:
			i++
			if !isWord(args[i], "JSON") && !isWord(args[i], "STRING") { // which mean the same
				w.Error("ERR wrong format: only JSON and STRING are supported")
				return
			}
		case isWord(arg, "NX") && !onlyOld && !onlyNew:
			onlyNew = true
		case isWord(arg, "XX") && !onlyOld && !onlyNew:
			onlyOld = true
		default:
			w.Error(reply.Syntax)
			return
		}
	}
	node, ok := parseJSON(nil, args[3], w)
	if !ok {
		return
	}
	if precision >= 0 {
		tx.StriveMore(len(node) * effortOfNarrowing)
		if p := document.Precisions[precision]; !p.Narrow(node) {
			w.Error("ERR value out of range for " + p.Name)
			return
		}
	}
	if s, ok := choose(tx, args[1], args[2], w); ok {
		s.answerSet(s.set(node, onlyNew, onlyOld))
	}
}

// answerSet stores the result of set, and answers.
func (s *selection) answerSet(doc *document.Tree, wrong string) {
	switch {
	case wrong != "":
		s.w.Error(wrong)
	case doc == nil:
		s.w.Null()
	default:
		if doc, ok := s.prepare(doc); ok {
			s.store(doc)
			s.w.Simple(reply.OK)
		}
	}
}

const indexOutOfRange = "ERR array index out of range"

// set returns the document with a value at the path's places; nil: nothing changes, or an error says why not.
func (s *selection) set(node []byte, onlyNew, onlyOld bool) (doc *document.Tree, wrong string) {
	switch {
	case s.doc == nil && onlyOld:
		return nil, ""
	case s.doc == nil && !s.path.IsRoot():
		return nil, "ERR new objects must be created at the root"
	case s.doc == nil || s.path.IsRoot() && !onlyNew:
		return document.New(node, s.budget), ""
	case len(s.places) > 0 && onlyNew:
		if _, _, ok := s.path.Parent(); !ok && !s.path.IsRoot() && s.path.IsStatic() && s.tx.Level() < exactModules {
			return nil, indexOutOfRange
		}
		return nil, ""
	case len(s.places) > 0:
		return s.editOrError(s.fitting(anyNode), document.Replacing(node))
	case onlyOld:
		return nil, ""
	}
	parents, name, wrong := s.parents(s.doc)
	if len(parents) == 0 {
		return nil, wrong
	}
	return s.editOrError(parents, document.Adding(name, node))
}

// editOrError is edit for a caller that answers the error.
func (s *selection) editOrError(places []int, op document.Operation) (doc *document.Tree, wrong string) {
	defer s.charge(s.budget.Work)
	doc, err := s.doc.Edit(places, op)
	if err != nil {
		return nil, "ERR " + err.Error()
	}
	return doc, ""
}

// parents finds the object to which the path can add a member, and returns that member's name.
func (s *selection) parents(doc *document.Tree) (places []int, name []byte, wrong string) {
	parent, name, ok := s.path.Parent()
	switch {
	case !s.path.IsStatic():
		return nil, nil, "ERR Err wrong static path"
	case !ok:
		return nil, nil, indexOutOfRange
	}
	places, err := doc.Find(parent)
	if err != nil {
		return nil, nil, "ERR " + err.Error()
	}
	return slices.DeleteFunc(places, func(at int) bool { return document.KindOf(doc.Head(at)) != document.Object }), name, ""
}

// pendingDocument is a document that JSON.MSET changes.
type pendingDocument struct {
	selection
	stored *document.Tree // before the command; nil: there was none
}

// fitsStored reports whether the path could have been set before the command.
func (d *pendingDocument) fitsStored() bool {
	if d.stored == nil || d.path.IsRoot() {
		return d.path.IsRoot()
	}
	places, _ := d.stored.Find(d.path) // the budget keeps an error
	if len(places) == 0 {
		places, _, _ = d.parents(d.stored)
	}
	return len(places) > 0
}

// setPending sets the path in the pending document. ok is false where the command has been answered.
func (d *pendingDocument) setPending(node []byte) (ok bool) {
	exact := d.tx.Level() >= exactModules
	if followsSource(d.tx) && !d.fitsStored() && d.budget.Err() == nil { // Redis has skipped this value, and set the others
		return true
	}
	d.places = nil
	if d.doc != nil && !d.find() {
		return false
	}
	doc, wrong := d.set(node, false, false)
	switch {
	case doc != nil:
		if d.doc != nil && !d.path.IsRoot() && !doc.HasSpans() {
			d.budget.Work += doc.Size() / 64 // it was copied
		}
		d.doc = doc
	case exact && d.doc != d.stored && d.isMiss(wrong) && d.fitsStored(): // an earlier value has replaced the target
	case wrong != "":
		d.w.Error(wrong)
		return false
	case exact:
		d.w.Null()
		return false
	}
	return true
}

// isMiss reports whether set has failed only because the path leads nowhere.
func (s *selection) isMiss(wrong string) bool {
	return wrong == "" || len(s.places) == 0 && (wrong == indexOutOfRange || !s.path.IsStatic())
}

// jsonMSet is JSON.MSET key path value …: either all of them are set, or none. A path may lead into what an earlier one has set.
func jsonMSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args)%3 != 1 {
		w.Error("ERR wrong number of arguments for 'json.mset' command")
		return
	}
	documents := map[string]*pendingDocument{}
	var order []*pendingDocument
	next := selection{tx: tx, w: w, budget: newJSONBudget(tx)}
	for i := 1; i < len(args); i += 3 {
		node, ok := parseJSON(nil, args[i+2], w)
		if !ok || !next.parsePath((*document.Budget).ParsePath, args[i+1]) {
			return
		}
		d := documents[string(args[i])]
		if d == nil {
			d = &pendingDocument{selection: next}
			d.key = args[i]
			if !d.lookUp() {
				return
			}
			if len(args) > 4 && d.doc != nil { // many documents must not be copied at once
				d.doc.AvoidCopies()
			}
			d.stored = d.doc
			documents[string(args[i])] = d
			order = append(order, d)
		}
		d.path, d.text = next.path, next.text
		if !d.setPending(node) {
			return
		}
	}
	if next.budget.Legacy || next.succeeded(next.budget.Err()) {
		storePending(order)
		w.Simple(reply.OK)
	}
}

// storePending stores the documents that have changed. Storing one may move the others in memory, so each is opened again.
func storePending(documents []*pendingDocument) {
	for _, d := range documents {
		if d.doc == d.stored {
			continue
		}
		edited := d.doc
		d.budget.Unlimit()
		if edited.CanCommit() {
			d.lookUp()
			edited.Rebase(d.doc)
		}
		if edited.CanCommit() && edited.Size() <= collection.LargeString {
			edited = document.New(edited.Bytes(), d.budget)
		}
		d.store(edited)
		d.tx.Tell(d.tx.DB(), d.key, keyspace.Event{Class: keyspace.ClassModule, Name: "json.mset"})
		d.tx.Recycle()
	}
}

func jsonMerge(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	patch, ok := parseJSON(nil, args[3], w)
	if !ok {
		return
	}
	s, ok := choose(tx, args[1], args[2], w)
	switch {
	case !ok:
	case followsSource(tx) && (len(s.places) == 0 || document.KindOf(patch) == document.Null): // Redis stores these nulls
		s.answerSet(s.set(patch, false, false))
	case len(s.places) > 0:
		s.answerSet(s.editOrError(s.fitting(anyNode), document.Merging(s.budget, patch)))
	default: // a missing value becomes the patch, without its nulls
		s.answerSet(s.set(document.Merge(nil, nil, patch), false, false))
	}
}

func jsonDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := choose(tx, args[1], pathOr(args, 2), w)
	if !ok {
		return
	}
	if len(s.places) == 0 {
		w.Int(0)
		return
	}
	if s.path.IsRoot() {
		tx.Delete(tx.DB(), s.key)
		tx.Tell(tx.DB(), s.key, keyspace.Deleted)
		w.Int(1)
		return
	}
	places := s.doc.Outermost(s.fitting(anyNode))
	doc := s.edit(places, document.Removing())
	if doc == nil {
		return
	}
	emptied := document.Len(doc.Head(0)) == 0
	if doc, ok = s.prepare(doc); !ok {
		return
	}
	s.store(doc)
	tx.Tell(tx.DB(), s.key, keyspace.Event{Class: keyspace.ClassModule, Name: "json.del"})
	if emptied { // the key goes with the last element or member, as with other collections
		tx.Delete(tx.DB(), s.key)
		tx.Tell(tx.DB(), s.key, keyspace.Deleted)
	}
	w.Int(int64(len(places)))
}

func jsonClear(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := choose(tx, args[1], pathOr(args, 2), w)
	if !ok {
		return
	}
	if s.doc == nil {
		w.Error(noDocument)
		return
	}
	places := s.doc.Outermost(s.fitting(document.Clearable))
	if len(places) > 0 {
		s.apply(places, document.Clearing(), func() { w.Int(int64(len(places))) })
	} else if s.budget.Legacy || s.succeeded(s.budget.Err()) {
		w.Int(0)
	}
}

// change applies an operation to the selected values that fit. result answers for each, and gets the head of the value before the change.
func (s *selection) change(fits func(head []byte) bool, what string, op document.Operation, result func(old []byte)) {
	if s.doc == nil {
		s.w.Error(noDocument)
		return
	}
	answer := func() { s.each(fits, what, func(i int) { result(s.head(i)) }) }
	if places := s.fitting(fits); len(places) > 0 {
		s.apply(places, op, answer)
	} else {
		answer()
	}
}

// grownBy answers with the length of a value that has grown by n.
func (s *selection) grownBy(n int) func(old []byte) {
	return func(old []byte) { s.w.Int(int64(document.Len(old) + n)) }
}

// nodes reads the values that a client adds to an array.
func nodes(args [][]byte, w reply.Writer) (list []byte, ok bool) {
	for _, arg := range args {
		if list, ok = parseJSON(list, arg, w); !ok {
			return nil, false
		}
	}
	return list, true
}

func jsonArrAppend(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	list, ok := nodes(args[3:], w)
	if !ok {
		return
	}
	if s, ok := choose(tx, args[1], args[2], w); ok {
		op := document.Inserting(s.budget, list, len(args)-3, func(length int) int { return length })
		s.change(isKind(document.Array), "not an array", op, s.grownBy(len(args)-3))
	}
}

func jsonArrInsert(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	index, ok := intArg(w, args[3])
	if !ok {
		return
	}
	list, ok := nodes(args[4:], w)
	if !ok {
		return
	}
	s, ok := choose(tx, args[1], args[2], w)
	if !ok {
		return
	}
	position := func(length int) int {
		if index < 0 {
			return length + int(index)
		}
		return int(index)
	}
	for i := range s.places {
		if head := s.head(i); document.KindOf(head) == document.Array && uint(position(document.Len(head))) > uint(document.Len(head)) {
			w.Error("ERR index out of bounds")
			return
		}
	}
	s.change(isKind(document.Array), "not an array", document.Inserting(s.budget, list, len(args)-4, position), s.grownBy(len(args)-4))
}

func jsonArrTrim(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	start, ok := intArg(w, args[3])
	if !ok {
		return
	}
	stop, ok := intArg(w, args[4])
	if !ok {
		return
	}
	bounds := func(length int) (from, to int) {
		if first, last, ok := clampRange(start, stop, int64(length)); ok {
			return int(first), int(last + 1)
		}
		return 0, 0
	}
	if s, ok := choose(tx, args[1], args[2], w); ok {
		s.change(isKind(document.Array), "not an array", document.Trimming(s.budget, bounds), func(old []byte) {
			from, to := bounds(document.Len(old))
			w.Int(int64(to - from))
		})
	}
}

// jsonArrPop is JSON.ARRPOP key [FORMAT format] [path [index]]. An index beyond an end means the element at that end. Redis refuses FORMAT in RESP2.
// Larder cannot, since replicas do not know the client's protocol.
func jsonArrPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	rest, format, ok := args[2:], formatStrings, true
	if len(rest) > 1 && isWord(rest[0], "FORMAT") && tx.Level() >= exactModules {
		if format, ok = replyFormatArg(rest[1], formatString, w); !ok {
			return
		}
		rest = rest[2:]
	}
	index := int64(-1)
	if len(rest) > 1 {
		if index, ok = value.ParseInt(rest[1]); !ok {
			index = -1 // as in Redis
		}
	}
	s, ok := choose(tx, args[1], pathOr(rest, 0), w)
	switch {
	case !ok:
		return
	case s.path.Old && format != formatStrings:
		w.Error("Legacy paths are supported only with FORMAT STRINGS")
		return
	case s.doc == nil:
		w.Error(noDocument)
		return
	}
	position := func(length int) int {
		if index < 0 {
			return int(max(index+int64(length), 0))
		}
		return int(min(index, int64(length)-1))
	}
	places := s.fitting(func(head []byte) bool { return document.KindOf(head) == document.Array && document.Len(head) > 0 })
	if !s.budget.Hold(16 * len(places)) {
		s.succeeded(s.budget.Err())
		return
	}
	popped := make([]document.Ref, len(places))
	answer := func() {
		s.each(isKind(document.Array), "not an array", func(i int) {
			if at, ok := slices.BinarySearch(places, s.places[i]); ok {
				s.writeValue(popped[at].Tree, popped[at].Offset, format, document.Layout{})
			} else {
				w.Null()
			}
		})
	}
	switch {
	case len(places) == 0:
		answer()
	case len(places) == len(s.places) || s.affordable(): // an array that is selected twice is answered twice
		s.apply(places, document.Popping(s.budget, popped, position), answer)
	}
}

func jsonToggle(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := choose(tx, args[1], args[2], w)
	if !ok {
		return
	}
	isBool := func(node []byte) bool { k := document.KindOf(node); return k == document.True || k == document.False }
	op := document.Rewriting(func(dst []byte, _ int, old []byte) []byte {
		return append(dst, old[0]^byte(document.True^document.False))
	})
	s.change(isBool, "not a bool", op, func(old []byte) {
		switch now := document.KindOf(old) == document.False; {
		case s.path.Old:
			w.BulkString(strconv.FormatBool(now))
		case now:
			w.Int(1)
		default:
			w.Int(0)
		}
	})
}

func jsonStrAppend(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) > 4 {
		w.Error("ERR wrong number of arguments for 'json.strappend' command")
		return
	}
	path, text := rootPath, args[2]
	if len(args) > 3 {
		path, text = args[2], args[3]
	}
	more, ok := parseJSON(nil, text, w)
	if !ok {
		return
	}
	if document.KindOf(more) != document.String {
		w.Error(wrongKind("string", more))
		return
	}
	if s, ok := choose(tx, args[1], path, w); ok {
		s.change(isKind(document.String), "not a string", document.Extending(document.Text(more)), s.grownBy(document.Len(more)))
	}
}
