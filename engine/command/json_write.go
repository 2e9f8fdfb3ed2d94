package command

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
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
	s, ok := choose(tx, args[1], args[2], w)
	if !ok {
		return
	}
	switch doc, wrong := s.set(node, onlyNew, onlyOld); {
	case wrong != "":
		w.Error(wrong)
	case doc == nil:
		w.Null()
	default:
		s.store(doc)
		w.Simple(reply.OK)
	}
}

// set returns the document with a value at the path's places; nil: nothing changes, or an error says why not.
func (s *selection) set(node []byte, onlyNew, onlyOld bool) (doc []byte, wrong string) {
	var err error
	switch {
	case s.doc == nil && onlyOld:
		return nil, ""
	case s.doc == nil && !s.path.IsRoot():
		return nil, "ERR new objects must be created at the root"
	case s.doc == nil:
		return node, ""
	case len(s.places) > 0 && onlyNew:
		if _, _, ok := s.path.Parent(); !ok && !s.path.IsRoot() && s.path.IsStatic() {
			return nil, "ERR array index out of range"
		}
		return nil, ""
	case len(s.places) > 0:
		doc, err = document.Edit(s.doc, document.Places(s.places), document.Replace(node))
	case onlyOld:
		return nil, ""
	default:
		doc, wrong = s.add(node)
		return doc, wrong
	}
	if err != nil {
		return nil, "ERR " + err.Error()
	}
	return doc, ""
}

// add returns the document with a new member, which the path names.
func (s *selection) add(node []byte) (doc []byte, wrong string) {
	parent, name, ok := s.path.Parent()
	switch {
	case !s.path.IsStatic():
		return nil, "ERR Err wrong static path"
	case !ok:
		return nil, "ERR array index out of range"
	}
	places, err := parent.Find(s.doc, &s.work)
	if err == nil {
		places = slices.DeleteFunc(places, func(at int) bool { return document.KindOf(s.doc[at:]) != document.Object })
		if len(places) == 0 {
			return nil, ""
		}
		doc, err = document.Edit(s.doc, places, func(_ int, dst []byte, from int) ([]byte, bool) { return document.Add(dst, from, name, node), true })
	}
	if err != nil {
		return nil, "ERR " + err.Error()
	}
	return doc, ""
}

// jsonMSet is JSON.MSET key path value …: either all of them are set, or none. A path may lead into what an earlier one has set.
func jsonMSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args)%3 != 1 {
		w.Error("ERR wrong number of arguments for 'json.mset' command")
		return
	}
	documents := map[string]*selection{}
	var order []*selection
	work := 0
	for i := 1; i < len(args); i += 3 {
		node, ok := parseJSON(nil, args[i+2], w)
		if !ok {
			return
		}
		path, ok := jsonPath(document.ParsePath, args[i+1], w)
		if !ok {
			return
		}
		s := documents[string(args[i])]
		if s == nil {
			s = &selection{tx: tx, w: w, key: args[i]}
			if !s.lookUp() {
				return
			}
			documents[string(args[i])] = s
			order = append(order, s)
		}
		s.path, s.text, s.places, s.work = path, args[i+1], nil, work
		if s.doc != nil && !s.find() {
			return
		}
		doc, wrong := s.set(node, false, false)
		if wrong != "" {
			w.Error(wrong)
			return
		}
		if work = s.work; doc == nil {
			continue
		}
		if s.doc != nil && !s.path.IsRoot() {
			work += len(doc) / 64 // it was copied
		}
		s.doc, s.changed = doc, true
	}
	for _, s := range order {
		if s.changed {
			s.store(s.doc)
			tx.Tell(tx.DB(), s.key, keyspace.Event{Class: keyspace.ClassModule, Name: "json.mset"})
		}
	}
	w.Simple(reply.OK)
}

func jsonMerge(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	patch, ok := parseJSON(nil, args[3], w)
	if !ok {
		return
	}
	s, ok := choose(tx, args[1], args[2], w)
	if !ok {
		return
	}
	var doc []byte
	wrong := ""
	switch {
	case s.doc != nil && len(s.places) > 0:
		var err error
		places := document.Places(s.places)
		var members []bool // null removes these, and becomes the value of elements
		if document.KindOf(patch) == document.Null {
			members = document.Members(s.doc, places)
		}
		if doc, err = document.Edit(s.doc, places, func(i int, dst []byte, from int) ([]byte, bool) {
			node := document.Merge(nil, dst[from:], patch)
			return append(dst[:from], node...), members == nil || !members[i]
		}); err != nil {
			wrong = "ERR " + err.Error()
		}
	default: // a missing value becomes the patch, without its nulls
		doc, wrong = s.set(document.Merge(nil, nil, patch), false, false)
	}
	switch {
	case wrong != "":
		w.Error(wrong)
	case doc == nil:
		w.Null()
	default:
		s.store(doc)
		w.Simple(reply.OK)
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
	places := document.Outermost(s.doc, document.Places(s.places))
	doc := s.edit(places, document.Remove)
	if doc == nil {
		return
	}
	emptied := document.Len(doc) == 0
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
	places := document.Outermost(s.doc, slices.DeleteFunc(document.Places(s.places), func(at int) bool { return !document.Clearable(s.doc[at:]) }))
	if len(places) > 0 {
		doc := s.edit(places, func(_ int, dst []byte, from int) ([]byte, bool) { return document.Cleared(dst, from), true })
		if doc == nil {
			return
		}
		s.store(doc)
	}
	w.Int(int64(len(places)))
}

// change changes the places that fit, and answers for each with what result has for the node that it has become.
func (s *selection) change(fits func(node []byte) bool, what string, how func(dst []byte, from int) []byte, result func(node []byte)) {
	if s.doc == nil {
		s.w.Error(noDocument)
		return
	}
	places := slices.DeleteFunc(document.Places(s.places), func(at int) bool { return !fits(s.doc[at:]) })
	if len(places) == 0 {
		s.each(fits, what, nil)
		return
	}
	results := make([][]byte, len(places))
	doc := s.edit(places, func(i int, dst []byte, from int) ([]byte, bool) {
		dst = how(dst, from)
		results[i] = document.Head(dst[from:])
		return dst, true
	})
	if doc == nil {
		return
	}
	s.each(fits, what, func(i int) {
		at, _ := slices.BinarySearch(places, s.places[i])
		result(results[at])
	})
	s.store(doc)
}

func (s *selection) length(node []byte) { s.w.Int(int64(document.Len(node))) }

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
		s.change(isKind(document.Array), "not an array", func(dst []byte, from int) []byte {
			return document.Insert(dst, from, document.Len(dst[from:]), list, len(args)-3)
		}, s.length)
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
	place := func(node []byte) int64 {
		if n := int64(document.Len(node)); index < 0 {
			return n + index
		}
		return index
	}
	for i := range s.places {
		if node := s.at(i); document.KindOf(node) == document.Array && (place(node) < 0 || place(node) > int64(document.Len(node))) {
			w.Error("ERR index out of bounds")
			return
		}
	}
	s.change(isKind(document.Array), "not an array", func(dst []byte, from int) []byte {
		return document.Insert(dst, from, int(place(dst[from:])), list, len(args)-4)
	}, s.length)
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
	if s, ok := choose(tx, args[1], args[2], w); ok {
		s.change(isKind(document.Array), "not an array", func(dst []byte, at int) []byte {
			first, last, ok := clampRange(start, stop, int64(document.Len(dst[at:])))
			if !ok {
				first, last = 0, -1
			}
			return document.Cut(dst, at, int(first), int(last+1))
		}, s.length)
	}
}

// jsonArrPop is JSON.ARRPOP key [path [index]]. An index beyond an end means the element at that end.
func jsonArrPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	index := int64(-1)
	if len(args) > 3 {
		var ok bool
		if index, ok = value.ParseInt(args[3]); !ok {
			index = -1 // as in Redis
		}
	}
	s, ok := choose(tx, args[1], pathOr(args, 2), w)
	if !ok {
		return
	}
	if s.doc == nil {
		w.Error(noDocument)
		return
	}
	place := func(node []byte) int {
		n, i := int64(document.Len(node)), index
		if i < 0 {
			i = max(i+n, 0)
		}
		return int(min(i, n-1))
	}
	isFull := func(node []byte) bool { return document.KindOf(node) == document.Array && document.Len(node) > 0 }
	places := slices.DeleteFunc(document.Places(s.places), func(at int) bool { return !isFull(s.doc[at:]) })
	popped := make([][]byte, len(places))
	var doc []byte
	if len(places) > 0 {
		if doc = s.edit(places, func(i int, dst []byte, from int) ([]byte, bool) {
			at := place(dst[from:])
			popped[i] = document.AppendText(nil, document.Element(dst[from:], at))
			return document.Take(dst, from, at), true
		}); doc == nil {
			return
		}
	}
	s.each(isKind(document.Array), "not an array", func(i int) {
		if at, ok := slices.BinarySearch(places, s.places[i]); ok {
			w.Bulk(popped[at])
		} else {
			w.Null()
		}
	})
	if doc != nil {
		s.store(doc)
	}
}

func jsonToggle(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := choose(tx, args[1], args[2], w)
	if !ok {
		return
	}
	isBool := func(node []byte) bool { k := document.KindOf(node); return k == document.True || k == document.False }
	s.change(isBool, "not a bool", func(dst []byte, from int) []byte {
		dst[from] ^= byte(document.True ^ document.False)
		return dst
	}, func(node []byte) {
		switch {
		case s.path.Old:
			w.Bulk(document.AppendText(nil, node))
		case document.KindOf(node) == document.True:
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
		s.change(isKind(document.String), "not a string", func(dst []byte, from int) []byte {
			return document.AppendString(dst[:from], slices.Concat(document.Text(dst[from:]), document.Text(more)))
		}, s.length)
	}
}
