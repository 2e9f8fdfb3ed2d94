package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

// jsonGetOptions are the arguments of JSON.GET after the key.
type jsonGetOptions struct {
	layout document.Layout
	format replyFormat
	paths  [][]byte
}

// parse reads the arguments; where they are wrong, it answers the error and returns false.
func (o *jsonGetOptions) parse(level uint8, args [][]byte, w reply.Writer) (ok bool) {
	for i := 0; i < len(args); i++ {
		var option *string
		switch arg := args[i]; {
		case isWord(arg, "INDENT"):
			option = &o.layout.Indent
		case isWord(arg, "NEWLINE"):
			option = &o.layout.Newline
		case isWord(arg, "SPACE"):
			option = &o.layout.Space
		case isWord(arg, "FORMAT"):
		case isWord(arg, "NOESCAPE"): // which has no effect in Redis either
			continue
		default:
			o.paths = append(o.paths, arg)
			continue
		}
		i++
		switch {
		case i == len(args):
			w.Error("ERR wrong number of arguments for 'json.get' command")
			return false
		case option != nil:
			*option = string(args[i])
		case level < exactModules && !isWord(args[i], "STRING"):
			w.Error("ERR wrong format, only STRING is known")
			return false
		default:
			if o.format, ok = replyFormatArg(args[i], formatStrings, w); !ok {
				return false
			}
		}
	}
	if o.format != formatString && !reply.Is3(w) {
		w.Error("ERR FORMAT argument is not supported on RESP2")
		return false
	}
	if len(o.paths) == 0 {
		o.paths = [][]byte{rootPath}
	}
	return true
}

// jsonGet is JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format] [path …].
func jsonGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var o jsonGetOptions
	if !o.parse(tx.Level(), args[2:], w) {
		return
	}
	if len(o.paths) > 1 || o.format != formatString {
		jsonGetAll(tx, args[1], &o, w)
		return
	}
	s, ok := query(tx, args[1], o.paths[0], w)
	switch {
	case !ok:
	case s.doc == nil:
		w.Null()
	case s.path.Old && len(s.places) == 0:
		s.missing("")
	case s.path.Old || s.affordable():
		s.answerText(o.layout, func(p *document.Printer) { s.print(p, s.path.Old, 0) })
	}
}

// jsonGetAll answers with an object that has a member for each path. If one of them is a JSONPath, all members are arrays. In the formats of RESP3, the reply
// has an array for each path.
func jsonGetAll(tx *keyspace.Tx, key []byte, o *jsonGetOptions, w reply.Writer) {
	s := selection{tx: tx, w: w, budget: newJSONBudget(tx), key: key}
	paths, old := make([]*document.Path, len(o.paths)), o.format == formatString
	for i, text := range o.paths {
		if !s.parsePath((*document.Budget).ParseQuery, text) {
			return
		}
		paths[i], old = s.path, old && s.path.Old
	}
	if !s.lookUp() {
		return
	}
	if s.doc == nil {
		w.Null()
		return
	}
	var found []selection
	seen := map[string]bool{}
	for i, path := range paths {
		s.path, s.text = path, o.paths[i]
		switch {
		case seen[string(s.text)] && o.format == formatString:
			continue
		case !s.find():
			return
		case old && len(s.places) == 0:
			s.missing("")
			return
		case !old && !s.affordable():
			return
		}
		if len(s.places) > 0 { // different paths may select the same value, too
			s.budget.Spend(document.Size(s.head(0)) / 32)
		}
		seen[string(s.text)] = true
		found = append(found, s)
	}
	if !s.budget.Legacy && !s.succeeded(s.budget.Err()) {
		return
	}
	if o.format != formatString {
		s.budget.Unlimit()
		w.Array(len(found))
		for _, s := range found {
			w.Array(len(s.places))
			for _, at := range s.places {
				s.writeValue(s.values, at, o.format, o.layout)
			}
		}
		return
	}
	s.answerText(o.layout, func(p *document.Printer) {
		p.Byte('{')
		for i := 0; i < len(found) && p.Next(i == 0, 1); i++ {
			p.Name(found[i].text)
			found[i].print(p, old, 1)
		}
		p.Line(0)
		p.Byte('}')
	})
}

func jsonMGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s := selection{tx: tx, w: w, budget: newJSONBudget(tx)}
	if !s.parsePath((*document.Budget).ParseQuery, args[len(args)-1]) {
		return
	}
	keys := args[1 : len(args)-1]
	w.Array(len(keys))
	for _, key := range keys {
		s.key = key
		e, found := tx.Get(tx.DB(), key)
		switch {
		case !found || e.Kind != value.JSON:
			w.Null()
		case !s.open(e) || !s.find():
		case s.path.Old && len(s.places) == 0:
			w.Null()
		case s.path.Old || s.affordable():
			s.answerText(document.Layout{}, func(p *document.Printer) { s.print(p, s.path.Old, 0) })
		}
		s.budget.Release()
		tx.Recycle()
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
			s.each(isKind(kind), "not "+what, func(i int) { w.Int(int64(document.Len(s.head(i)))) })
		case len(s.places) == 0 && kind == document.Object:
			w.Null()
		case len(s.places) == 0:
			s.missing("")
		case document.KindOf(s.head(0)) != kind:
			w.Error(wrongKind(what, s.head(0)))
		default:
			w.Int(int64(document.Len(s.head(0))))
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
		w.BulkString(document.KindOf(s.head(0)).String())
	default:
		s.each(anyNode, "", func(i int) { w.BulkString(document.KindOf(s.head(i)).String()) })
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
		if !s.affordable() {
			return
		}
		s.each(isKind(document.Object), "not an object", func(i int) {
			w.Array(document.Len(s.head(i)))
			s.doc.Each(s.places[i], func(name []byte, _ int) { w.Bulk(name) })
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
	switch {
	case !ok:
		return
	case s.doc == nil || s.path.Old && len(s.places) == 0:
		s.missing("")
		return
	case s.path.Old && document.KindOf(s.head(0)) != document.Array:
		w.Error(wrongKind("array", s.head(0)))
		return
	}
	s.first()
	defer s.charge(s.budget.Work)
	indexes := make([]int32, len(s.places))
	for i, at := range s.places {
		if head := s.head(i); document.KindOf(head) == document.Array && s.budget.Spend(1) {
			n := int64(document.Len(head))
			from, to := min(bounds[0], max(n-1, 0)), bounds[1] // a start beyond the end is the last element
			if from < 0 {
				from = max(from+n, 0)
			}
			if to <= 0 {
				to += n
			}
			indexes[i] = int32(s.doc.Index(at, wanted, int(min(from, n)), int(min(to, n))))
		}
	}
	s.each(isKind(document.Array), "", func(i int) { w.Int(int64(indexes[i])) })
}

func jsonResp(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := query(tx, args[1], pathOr(args, 2), w)
	switch {
	case !ok:
	case s.doc == nil:
		w.Null()
	default:
		s.first()
		if s.affordable() {
			s.each(anyNode, "", func(i int) { writeResp(w, s.values, s.places[i]) })
		}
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
		w.Int(int64(document.Size(s.head(0))))
	default:
		s.each(anyNode, "", func(i int) { w.Int(int64(document.Size(s.head(i)))) })
	}
}

var jsonDebugHelpLines = []string{
	"MEMORY <key> [path] - Returns how many bytes values take up.",
	"HELP - Prints this help.",
}

func jsonDebugHelp(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { replyHelp(w, jsonDebugHelpLines) }
