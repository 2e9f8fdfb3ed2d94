package command

import (
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

// costPerNarrowedByte is the script cost of one byte of a value that JSON.SET converts for the FPHA option.
const costPerNarrowedByte = 64

// jsonSet implements JSON.SET key path value [NX | XX] [FPHA precision] [FORMAT format].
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
		case isWord(arg, "FORMAT") && i+1 < len(args) && tx.Level() >= levelExactModules:
			i++
			if !isWord(args[i], "JSON") && !isWord(args[i], "STRING") { // the two formats are equivalent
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
		tx.StriveMore(len(node) * costPerNarrowedByte)
		if p := document.Precisions[precision]; !p.Narrow(node) {
			w.Error("ERR value out of range for " + p.Name)
			return
		}
	}
	if s, ok := selectPath(tx, args[1], args[2], w); ok {
		s.storeAndReply(s.set(node, onlyNew, onlyOld))
	}
}

// storeAndReply takes the results of set. It writes the error if there is one, or null if doc is nil. Otherwise it
// stores doc and replies OK.
func (s *jsonSelection) storeAndReply(doc *document.Tree, errMsg string) {
	switch {
	case errMsg != "":
		s.w.Error(errMsg)
	case doc == nil:
		s.w.Null()
	default:
		if doc, ok := s.prepare(doc); ok {
			s.store(doc)
			s.w.Simple(reply.OK)
		}
	}
}

const errJSONIndex = "ERR array index out of range"

// set returns the document in which node replaces the selected values or, if there are none, is added as a new object
// member. onlyNew and onlyOld are the NX and XX options. doc is nil if nothing changes or there is an error.
func (s *jsonSelection) set(node []byte, onlyNew, onlyOld bool) (doc *document.Tree, errMsg string) {
	switch {
	case s.doc == nil && onlyOld:
		return nil, ""
	case s.doc == nil && !s.path.IsRoot():
		return nil, "ERR new objects must be created at the root"
	case s.doc == nil || s.path.IsRoot() && !onlyNew:
		return document.New(node, s.budget), ""
	case len(s.offsets) > 0 && onlyNew:
		if _, _, ok := s.path.Parent(); !ok && !s.path.IsRoot() && s.path.IsStatic() && s.tx.Level() < levelExactModules {
			return nil, errJSONIndex
		}
		return nil, ""
	case len(s.offsets) > 0:
		return s.editOrError(s.matchingOffsets(anyNode), document.Replacing(node))
	case onlyOld:
		return nil, ""
	}
	parents, name, errMsg := s.parents(s.doc)
	if len(parents) == 0 {
		return nil, errMsg
	}
	return s.editOrError(parents, document.Adding(name, node))
}

// editOrError is like edit, but returns the error instead of writing it.
func (s *jsonSelection) editOrError(offsets []int, op document.Operation) (doc *document.Tree, errMsg string) {
	defer s.charge(s.budget.Work)
	s.isEdited = true
	doc, err := s.doc.Edit(offsets, op)
	if err != nil {
		return nil, "ERR " + err.Error()
	}
	return doc, ""
}

// parents returns the offsets of the objects in doc to which the path can add a member, and the name of that member.
func (s *jsonSelection) parents(doc *document.Tree) (offsets []int, name []byte, errMsg string) {
	parent, name, ok := s.path.Parent()
	switch {
	case !s.path.IsStatic():
		return nil, nil, "ERR Err wrong static path"
	case !ok:
		return nil, nil, errJSONIndex
	}
	offsets, err := doc.Find(parent)
	if err != nil {
		return nil, nil, "ERR " + err.Error()
	}
	return slices.DeleteFunc(offsets, func(at int) bool { return document.KindOf(doc.Head(at)) != document.Object }), name, ""
}

// pendingDocument is a document that JSON.MSET has edited but not yet stored.
type pendingDocument struct {
	jsonSelection
	stored *document.Tree // the document before the command; nil if there was none
}

// settableInStored reports whether the path could have been set in the document as it was before the command.
func (d *pendingDocument) settableInStored() bool {
	if d.stored == nil || d.path.IsRoot() {
		return d.path.IsRoot()
	}
	offsets, _ := d.stored.Find(d.path) // the budget retains any error
	if len(offsets) == 0 {
		offsets, _, _ = d.parents(d.stored)
	}
	return len(offsets) > 0
}

// setPending sets the current path to node in the pending document. If it returns false, it has written the command's
// reply.
func (d *pendingDocument) setPending(node []byte) (ok bool) {
	exact := d.tx.Level() >= levelExactModules
	if mimicsImportSource(d.tx) && !d.settableInStored() && d.budget.Err() == nil { // the source Redis skipped this value and set the others
		return true
	}
	d.offsets = nil
	if d.doc != nil && !d.find() {
		return false
	}
	doc, errMsg := d.set(node, false, false)
	switch {
	case doc != nil:
		if d.doc != nil && !d.path.IsRoot() && !doc.HasSpans() {
			d.budget.Work += doc.Size() / 64 // the document was copied
		}
		d.doc = doc
	case exact && d.doc != d.stored && d.isPathMiss(errMsg) && d.settableInStored(): // an earlier triplet replaced the target
	case errMsg != "":
		d.w.Error(errMsg)
		return false
	case exact:
		d.w.Null()
		return false
	}
	return true
}

// isPathMiss reports whether set returned no document only because the path does not exist. errMsg is the error from
// set.
func (s *jsonSelection) isPathMiss(errMsg string) bool {
	return errMsg == "" || len(s.offsets) == 0 && (errMsg == errJSONIndex || !s.path.IsStatic())
}

// jsonMSet implements JSON.MSET key path value [key path value ...]. It sets either all values or none. A path may
// refer to a value that an earlier triplet set.
func jsonMSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args)%3 != 1 {
		w.Error("ERR wrong number of arguments for 'json.mset' command")
		return
	}
	documents := map[string]*pendingDocument{}
	var order []*pendingDocument
	next := jsonSelection{tx: tx, w: w, budget: newJSONBudget(tx)}
	for i := 1; i < len(args); i += 3 {
		node, ok := parseJSON(nil, args[i+2], w)
		if !ok || !next.parsePath((*document.Budget).ParsePath, args[i+1]) {
			return
		}
		d := documents[string(args[i])]
		if d == nil {
			d = &pendingDocument{jsonSelection: next}
			d.key = args[i]
			if !d.lookUp() {
				return
			}
			if len(args) > 4 && d.doc != nil { // avoid holding copies of many documents at once
				d.doc.AvoidCopies()
			}
			d.stored = d.doc
			documents[string(args[i])] = d
			order = append(order, d)
		}
		d.path, d.pathText = next.path, next.pathText
		if !d.setPending(node) {
			return
		}
	}
	if next.budget.Legacy || next.check(next.budget.Err()) {
		storePending(order)
		w.Simple(reply.OK)
	}
}

// storePending stores the documents that changed, and emits their events. Storing one may move the others in memory, so
// each is reopened first.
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
		if edited.CanCommit() && edited.Size() <= d.tx.MaxUnsplit() {
			edited = document.New(edited.Bytes(), d.budget)
		}
		d.store(edited)
		d.tx.Tell(d.tx.DB(), d.key, keyspace.Event{Class: keyspace.ClassModule, Name: "json.mset"})
		d.tx.Recycle()
	}
}

// jsonMerge implements JSON.MERGE key path patch.
func jsonMerge(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	patch, ok := parseJSON(nil, args[3], w)
	if !ok {
		return
	}
	s, ok := selectPath(tx, args[1], args[2], w)
	switch {
	case !ok:
	// Redis stores the nulls in these cases
	case mimicsImportSource(tx) && (len(s.offsets) == 0 || document.KindOf(patch) == document.Null):
		s.storeAndReply(s.set(patch, false, false))
	case len(s.offsets) > 0:
		s.storeAndReply(s.editOrError(s.matchingOffsets(anyNode), document.Merging(s.budget, patch)))
	default: // a missing value is set to the patch without its nulls
		s.storeAndReply(s.set(document.Merge(nil, nil, patch), false, false))
	}
}

// jsonDel implements JSON.DEL and JSON.FORGET. It replies with the number of values deleted, not counting values nested
// in others.
func jsonDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := selectPath(tx, args[1], pathOrRoot(args, 2), w)
	if !ok {
		return
	}
	if len(s.offsets) == 0 {
		w.Int(0)
		return
	}
	if s.path.IsRoot() {
		tx.Delete(tx.DB(), s.key)
		tx.Tell(tx.DB(), s.key, keyspace.Deleted)
		w.Int(1)
		return
	}
	offsets := s.doc.Outermost(s.matchingOffsets(anyNode))
	doc := s.edit(offsets, document.Removing())
	if doc == nil {
		return
	}
	emptied := document.Len(doc.Head(0)) == 0
	if doc, ok = s.prepare(doc); !ok {
		return
	}
	s.store(doc)
	tx.Tell(tx.DB(), s.key, keyspace.Event{Class: keyspace.ClassModule, Name: "json.del"})
	if emptied { // as with other collections, an empty key is deleted
		tx.Delete(tx.DB(), s.key)
		tx.Tell(tx.DB(), s.key, keyspace.Deleted)
	}
	w.Int(int64(len(offsets)))
}

// jsonClear implements JSON.CLEAR. It replies with the number of values cleared.
func jsonClear(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := selectPath(tx, args[1], pathOrRoot(args, 2), w)
	if !ok {
		return
	}
	if s.doc == nil {
		w.Error(errNoDocument)
		return
	}
	offsets := s.doc.Outermost(s.matchingOffsets(document.Clearable))
	if len(offsets) > 0 {
		s.apply(offsets, document.Clearing(), func() { w.Int(int64(len(offsets))) })
	} else if s.budget.Legacy || s.check(s.budget.Err()) {
		w.Int(0)
	}
}

// applyAndReply applies op to the selected values that satisfy fits, and replies as replyEach does. result writes the
// result for one value, and receives the head of that value before the change.
func (s *jsonSelection) applyAndReply(fits func(head []byte) bool, mismatch string, op document.Operation, result func(old []byte)) {
	if s.doc == nil {
		s.w.Error(errNoDocument)
		return
	}
	answer := func() { s.replyEach(fits, mismatch, func(i int) { result(s.head(i)) }) }
	if offsets := s.matchingOffsets(fits); len(offsets) > 0 {
		s.apply(offsets, op, answer)
	} else {
		answer()
	}
}

// replyLenPlus returns a result function for applyAndReply that writes the old length plus n.
func (s *jsonSelection) replyLenPlus(n int) func(old []byte) {
	return func(old []byte) { s.w.Int(int64(document.Len(old) + n)) }
}

// parseJSONValues parses each argument as JSON and returns the concatenated encodings. On failure it writes the error
// and returns false.
func parseJSONValues(args [][]byte, w reply.Writer) (list []byte, ok bool) {
	for _, arg := range args {
		if list, ok = parseJSON(list, arg, w); !ok {
			return nil, false
		}
	}
	return list, true
}

func jsonArrAppend(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	list, ok := parseJSONValues(args[3:], w)
	if !ok {
		return
	}
	if s, ok := selectPath(tx, args[1], args[2], w); ok {
		op := document.Inserting(s.budget, list, len(args)-3, func(length int) int { return length })
		s.applyAndReply(isKind(document.Array), "not an array", op, s.replyLenPlus(len(args)-3))
	}
}

func jsonArrInsert(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	index, ok := intArg(w, args[3])
	if !ok {
		return
	}
	list, ok := parseJSONValues(args[4:], w)
	if !ok {
		return
	}
	s, ok := selectPath(tx, args[1], args[2], w)
	if !ok {
		return
	}
	position := func(length int) int {
		if index < 0 {
			return length + int(index)
		}
		return int(index)
	}
	for i := range s.offsets {
		if head := s.head(i); document.KindOf(head) == document.Array && uint(position(document.Len(head))) > uint(document.Len(head)) {
			w.Error("ERR index out of bounds")
			return
		}
	}
	s.applyAndReply(isKind(document.Array), "not an array", document.Inserting(s.budget, list, len(args)-4, position), s.replyLenPlus(len(args)-4))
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
	if s, ok := selectPath(tx, args[1], args[2], w); ok {
		s.applyAndReply(isKind(document.Array), "not an array", document.Trimming(s.budget, bounds), func(old []byte) {
			from, to := bounds(document.Len(old))
			w.Int(int64(to - from))
		})
	}
}

// jsonArrPop implements JSON.ARRPOP key [FORMAT format] [path [index]]. An index out of range selects the nearest end.
// Redis rejects FORMAT in RESP2. Larder cannot, because replicas do not know the client's protocol version.
func jsonArrPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	rest, format, ok := args[2:], formatStrings, true
	if len(rest) > 1 && isWord(rest[0], "FORMAT") && tx.Level() >= levelExactModules {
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
	s, ok := selectPath(tx, args[1], pathOrRoot(rest, 0), w)
	switch {
	case !ok:
		return
	case s.path.Old && format != formatStrings:
		w.Error("Legacy paths are supported only with FORMAT STRINGS")
		return
	case s.doc == nil:
		w.Error(errNoDocument)
		return
	}
	position := func(length int) int {
		if index < 0 {
			return int(max(index+int64(length), 0))
		}
		return int(min(index, int64(length)-1))
	}
	offsets := s.matchingOffsets(func(head []byte) bool { return document.KindOf(head) == document.Array && document.Len(head) > 0 })
	if !s.budget.Hold(16 * len(offsets)) {
		s.check(s.budget.Err())
		return
	}
	popped := make([]document.Ref, len(offsets))
	answer := func() {
		s.replyEach(isKind(document.Array), "not an array", func(i int) {
			if at, ok := slices.BinarySearch(offsets, s.offsets[i]); ok {
				s.writeValue(popped[at].Tree, popped[at].Offset, format, document.Layout{})
			} else {
				w.Null()
			}
		})
	}
	switch {
	case len(offsets) == 0:
		answer()
	case len(offsets) == len(s.offsets) || s.chargeReply(): // an array that is selected twice appears twice in the reply
		s.apply(offsets, document.Popping(s.budget, popped, position), answer)
	}
}

func jsonToggle(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := selectPath(tx, args[1], args[2], w)
	if !ok {
		return
	}
	isBool := func(node []byte) bool { k := document.KindOf(node); return k == document.True || k == document.False }
	op := document.Rewriting(func(dst []byte, _ int, old []byte) []byte {
		return append(dst, old[0]^byte(document.True^document.False))
	})
	s.applyAndReply(isBool, "not a bool", op, func(old []byte) {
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
		w.Error(wrongJSONKind("string", more))
		return
	}
	if s, ok := selectPath(tx, args[1], path, w); ok {
		s.applyAndReply(isKind(document.String), "not a string", document.Extending(document.Text(more)), s.replyLenPlus(document.Len(more)))
	}
}
