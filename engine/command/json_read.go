package command

import (
	"math"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

// jsonGet is JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT STRING] [path …].
func jsonGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var l document.Layout
	var rest [][]byte // the paths
	for i := 2; i < len(args); i++ {
		var option *string
		switch arg := args[i]; {
		case isWord(arg, "INDENT"):
			option = &l.Indent
		case isWord(arg, "NEWLINE"):
			option = &l.Newline
		case isWord(arg, "SPACE"):
			option = &l.Space
		case isWord(arg, "FORMAT"):
			option = new(string)
		case isWord(arg, "NOESCAPE"): // which has no effect in Redis either
			continue
		default:
			rest = append(rest, arg)
			continue
		}
		if i++; i == len(args) {
			w.Error("ERR wrong number of arguments for 'json.get' command")
			return
		}
		*option = string(args[i])
		if isWord(args[i-1], "FORMAT") && !isWord(args[i], "STRING") {
			w.Error("ERR wrong format, only STRING is known")
			return
		}
	}
	if len(rest) == 0 {
		rest = [][]byte{rootPath}
	}
	if len(rest) == 1 {
		s, ok := query(tx, args[1], rest[0], w)
		switch {
		case !ok:
		case s.doc == nil:
			w.Null()
		case s.path.Old && len(s.places) == 0:
			s.missing("")
		case s.path.Old:
			answerText(w, l.Append(nil, s.at(0), 0))
		default:
			answerText(w, s.list(nil, l, 0))
		}
		return
	}
	jsonGetAll(tx, args[1], rest, l, w)
}

// answerText answers with JSON, unless it is longer than a string may be.
func answerText(w reply.Writer, text []byte) {
	if len(text) > document.MostText {
		w.Error("ERR the reply would be too long")
		return
	}
	w.Bulk(text)
}

// list appends all values as a JSON array, at a level.
func (s *selection) list(dst []byte, l document.Layout, level int) []byte {
	dst = append(dst, '[')
	for i := range s.places {
		if len(dst) > document.MostText {
			return dst
		}
		dst = l.Append(l.Element(dst, i == 0, level+1), s.at(i), level+1)
	}
	if len(s.places) > 0 {
		dst = l.End(dst, level)
	}
	return append(dst, ']')
}

// jsonGetAll answers with an object that has a member for each path. If one of them is a JSONPath, all members are arrays.
func jsonGetAll(tx *keyspace.Tx, key []byte, texts [][]byte, l document.Layout, w reply.Writer) {
	s := selection{tx: tx, w: w, key: key}
	paths, old := make([]*document.Path, len(texts)), true
	for i, text := range texts {
		var ok bool
		if paths[i], ok = jsonPath(document.ParseQuery, text, w); !ok {
			return
		}
		old = old && paths[i].Old
	}
	if !s.lookUp() {
		return
	}
	if s.doc == nil {
		w.Null()
		return
	}
	out := []byte{'{'}
	seen := map[string]bool{}
	for i, path := range paths {
		s.path, s.text = path, texts[i]
		switch {
		case seen[string(texts[i])]:
			continue
		case !s.find():
			return
		case old && len(s.places) == 0:
			s.missing("")
			return
		}
		out = document.AppendQuoted(l.Element(out, len(seen) == 0, 1), texts[i])
		out = append(append(out, ':'), l.Space...)
		if seen[string(texts[i])] = true; old {
			out = l.Append(out, s.at(0), 1)
		} else {
			out = s.list(out, l, 1)
		}
		if len(out) > document.MostText {
			break
		}
	}
	answerText(w, append(l.End(out, 0), '}'))
}

func jsonMGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	path, ok := jsonPath(document.ParseQuery, args[len(args)-1], w)
	if !ok {
		return
	}
	keys := args[1 : len(args)-1]
	w.Array(len(keys))
	work := 0
	for _, key := range keys {
		e, found := tx.Get(tx.DB(), key)
		if !found || e.Kind != value.JSON {
			w.Null()
			continue
		}
		s := selection{tx: tx, w: w, key: key, path: path, work: work}
		switch {
		case !s.read(e) || !s.find():
		case !path.Old:
			answerText(w, s.list(nil, document.Layout{}, 0))
		case len(s.places) == 0:
			w.Null()
		default:
			w.Bulk(document.AppendText(nil, s.at(0)))
		}
		work = s.work
	}
}

// jsonLen makes JSON.ARRLEN, JSON.OBJLEN and JSON.STRLEN. strict: an older path that selects nothing is an error that names the kind.
func jsonLen(kind document.Kind, what string, strict bool) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		s, ok := choose(tx, args[1], pathOr(args, 2), w)
		switch {
		case !ok:
		case s.doc == nil && s.path.Old:
			w.Null()
		case s.doc == nil:
			w.Error(noDocument)
		case strict || !s.path.Old:
			s.each(isKind(kind), "not "+what, func(i int) { w.Int(int64(document.Len(s.at(i)))) })
		case len(s.places) == 0 && kind == document.Object:
			w.Null()
		case len(s.places) == 0:
			s.missing("")
		case document.KindOf(s.at(0)) != kind:
			w.Error(wrongKind(what, s.at(0)))
		default:
			w.Int(int64(document.Len(s.at(0))))
		}
	}
}

func wrongKind(wanted string, node []byte) string {
	return "WRONGTYPE wrong type of path value - expected " + wanted + " but found " + document.KindOf(node).String()
}

func jsonType(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := choose(tx, args[1], pathOr(args, 2), w)
	if !ok {
		return
	}
	if reply.Is3(w) { // which has room for several paths
		w.Array(1)
	}
	switch {
	case s.doc == nil || s.path.Old && len(s.places) == 0:
		w.Null()
	case s.path.Old:
		w.BulkString(document.KindOf(s.at(0)).String())
	default:
		w.Array(len(s.places))
		for i := range s.places {
			w.BulkString(document.KindOf(s.at(i)).String())
		}
	}
}

func jsonObjKeys(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := choose(tx, args[1], pathOr(args, 2), w)
	switch {
	case !ok:
	case s.path.Old && len(s.places) == 0:
		w.NullArray()
	case s.doc == nil:
		w.Error(noDocument)
	default:
		s.first()
		s.each(isKind(document.Object), "not an object", func(i int) {
			w.Array(document.Len(s.at(i)))
			document.Names(s.at(i), w.Bulk)
		})
	}
}

// jsonArrIndex is JSON.ARRINDEX key path value [start [stop]]. The stop is not searched; 0 and -1 … count from the end.
func jsonArrIndex(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var bounds [2]int64
	if len(args) > 6 {
		w.Error(reply.Syntax)
		return
	}
	for i, arg := range args[4:] {
		var ok bool
		if bounds[i], ok = intArg(w, arg); !ok {
			return
		}
	}
	wanted, ok := parseJSON(nil, args[3], w)
	if !ok {
		return
	}
	s, ok := choose(tx, args[1], args[2], w)
	index := func(node []byte) int64 {
		n := int64(document.Len(node))
		from, to := min(bounds[0], max(n-1, 0)), bounds[1] // a start beyond the end is the last element
		if from < 0 {
			from = max(from+n, 0)
		}
		if to <= 0 {
			to += n
		}
		return int64(document.Index(node, wanted, int(min(from, n)), int(min(to, n))))
	}
	switch {
	case !ok:
	case s.doc == nil || s.path.Old && len(s.places) == 0:
		s.missing("")
	case s.path.Old && document.KindOf(s.at(0)) != document.Array:
		w.Error(wrongKind("array", s.at(0)))
	case s.path.Old:
		w.Int(index(s.at(0)))
	default:
		s.each(isKind(document.Array), "", func(i int) { w.Int(index(s.at(i))) })
	}
}

func jsonResp(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := query(tx, args[1], pathOr(args, 2), w)
	switch {
	case !ok:
	case s.doc == nil:
		w.Null()
	case s.path.Old && len(s.places) == 0:
		s.missing("")
	case s.path.Old:
		writeResp(w, s.at(0))
	default:
		w.Array(len(s.places))
		for i := range s.places {
			writeResp(w, s.at(i))
		}
	}
}

// writeResp writes a value in the types of the protocol: an array begins with [, an object with {, and its names and values follow by turns.
func writeResp(w reply.Writer, node []byte) {
	switch document.KindOf(node) {
	case document.Null:
		w.Null()
	case document.False, document.True:
		w.Simple(string(document.AppendText(nil, node)))
	case document.Integer:
		w.Int(document.Int(node))
	case document.Number:
		w.Double(document.Float(node))
	case document.String:
		w.Bulk(document.Text(node))
	case document.Array:
		w.Array(1 + document.Len(node))
		w.Simple("[")
		document.Each(node, func(_, value []byte) { writeResp(w, value) })
	case document.Object:
		w.Array(1 + 2*document.Len(node))
		w.Simple("{")
		document.Each(node, func(name, value []byte) {
			w.Bulk(name)
			writeResp(w, value)
		})
	default:
		w.Bulk(document.AppendText(nil, node))
	}
}

func jsonMemory(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := choose(tx, args[2], pathOr(args, 3), w)
	switch {
	case !ok:
	case s.doc == nil && s.path.Old:
		w.Int(0)
	case s.doc == nil:
		w.Array(0)
	case s.path.Old && len(s.places) == 0:
		s.missing("")
	case s.path.Old:
		w.Int(int64(document.Size(s.at(0))))
	default:
		w.Array(len(s.places))
		for i := range s.places {
			w.Int(int64(document.Size(s.at(i))))
		}
	}
}

// operation is what JSON.NUMINCRBY, JSON.NUMMULTBY or JSON.NUMPOWBY calculate.
type operation struct {
	whole  func(a, b int64) (int64, bool)
	parts  func(a, b float64) float64
	exact  bool // two integers give an integer or an error, and never a floating point number
	effort int  // for each number, in bytes of a string
	most   int  // numbers that one command may change; 0: any
}

var (
	plus  = operation{whole: value.AddInts, parts: func(a, b float64) float64 { return a + b }}
	times = operation{whole: value.MultiplyInts, parts: func(a, b float64) float64 { return a * b }}
	power = operation{whole: value.PowInts, parts: value.Pow, exact: true, effort: 512, most: 250_000}
)

// on returns the result, or an error.
func (o operation) on(a, b []byte) (node []byte, wrong string) {
	if document.KindOf(a) == document.Integer && document.KindOf(b) == document.Integer {
		if n, ok := o.whole(document.Int(a), document.Int(b)); ok {
			return document.AppendInt(nil, n), ""
		}
		if o.exact {
			return nil, "ERR numeric overflow"
		}
	}
	f := o.parts(document.Float(a), document.Float(b))
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return nil, "ERR result is not a number"
	}
	return document.AppendFloat(nil, f), ""
}

// jsonNumber makes the three commands. They answer a JSONPath with a JSON text in RESP2, and with numbers in RESP3.
func jsonNumber(o operation) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		by, ok := parseJSON(nil, args[3], w)
		if !ok {
			return
		}
		if !document.IsNumeric(by) {
			w.Error("ERR expected value at line 1 column 1")
			return
		}
		s, ok := choose(tx, args[1], args[2], w)
		if !ok {
			return
		}
		if s.doc == nil {
			w.Error(noDocument)
			return
		}
		places := slices.DeleteFunc(document.Places(s.places), func(at int) bool { return !document.IsNumeric(s.doc[at:]) })
		if o.most > 0 && len(places) > o.most {
			w.Error("ERR " + document.ErrWork.Error())
			return
		}
		results := make([][]byte, len(places))
		tx.StriveMore(len(places) * o.effort)
		for i, at := range places {
			var wrong string
			if results[i], wrong = o.on(s.doc[at:], by); wrong != "" {
				w.Error(wrong)
				return
			}
		}
		if len(places) == 0 && s.path.Old && !reply.Is3(w) {
			s.missing("does not contains a number")
			return
		}
		if len(places) > 0 {
			doc := s.edit(places, func(i int, dst []byte, from int) ([]byte, bool) { return append(dst[:from], results[i]...), true })
			if doc == nil {
				return
			}
			s.store(doc)
		}
		s.numbers(places, results)
	}
}

func (s *selection) numbers(places []int, results [][]byte) {
	result := func(at int) []byte {
		if i, ok := slices.BinarySearch(places, at); ok {
			return results[i]
		}
		return document.AppendNull(nil)
	}
	if reply.Is3(s.w) {
		s.w.Array(len(s.places))
		for _, at := range s.places {
			writeNumber(s.w, result(at))
		}
		return
	}
	if s.path.Old {
		s.w.Bulk(document.AppendText(nil, results[len(results)-1]))
		return
	}
	text := []byte{'['}
	for i, at := range s.places {
		if i > 0 {
			text = append(text, ',')
		}
		text = document.AppendText(text, result(at))
	}
	s.w.Bulk(append(text, ']'))
}

func writeNumber(w reply.Writer, node []byte) {
	switch document.KindOf(node) {
	case document.Null:
		w.Null()
	case document.Integer:
		w.Int(document.Int(node))
	default:
		w.Double(document.Float(node))
	}
}

var jsonDebugHelpLines = []string{
	"MEMORY <key> [path] - Returns how many bytes values take up.",
	"HELP - Prints this help.",
}

func jsonDebugHelp(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { replyHelp(w, jsonDebugHelpLines) }
