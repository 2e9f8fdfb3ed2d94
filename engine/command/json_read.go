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

// parse parses the arguments after the key. Without a path, it selects the root. On failure it writes the error and
// returns false.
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
		case isWord(arg, "NOESCAPE"): // ignored, as in Redis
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
		case level < levelExactModules && !isWord(args[i], "STRING"):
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

// jsonGet implements JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format] [path ...].
func jsonGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var o jsonGetOptions
	if !o.parse(tx.Level(), args[2:], w) {
		return
	}
	if len(o.paths) > 1 || o.format != formatString {
		jsonGetMulti(tx, args[1], &o, w)
		return
	}
	s, ok := selectQuery(tx, args[1], o.paths[0], w)
	switch {
	case !ok:
	case s.doc == nil:
		w.Null()
	case s.path.Old && len(s.offsets) == 0:
		s.replyPathMissing("")
	case s.path.Old || s.chargeReply():
		s.replyText(o.layout, func(p *document.Printer) { s.print(p, s.path.Old, 0) })
	}
}

// jsonGetMulti implements JSON.GET with several paths or a RESP3 format. In the default format, it replies with a JSON
// object that has one member per path; if any path is a JSONPath, all members are arrays. In a RESP3 format, it replies
// with one array per path.
func jsonGetMulti(tx *keyspace.Tx, key []byte, o *jsonGetOptions, w reply.Writer) {
	s := jsonSelection{tx: tx, w: w, budget: newJSONBudget(tx), key: key}
	paths, legacy := make([]*document.Path, len(o.paths)), o.format == formatString
	for i, text := range o.paths {
		if !s.parsePath((*document.Budget).ParseQuery, text) {
			return
		}
		paths[i], legacy = s.path, legacy && s.path.Old
	}
	if !s.lookUp() {
		return
	}
	if s.doc == nil {
		w.Null()
		return
	}
	var found []jsonSelection
	seen := map[string]bool{}
	for i, path := range paths {
		s.path, s.pathText = path, o.paths[i]
		switch {
		case seen[string(s.pathText)] && o.format == formatString:
			continue
		case !s.find():
			return
		case legacy && len(s.offsets) == 0:
			s.replyPathMissing("")
			return
		case !legacy && !s.chargeReply():
			return
		}
		if len(s.offsets) > 0 { // charge for each path, because different paths may select the same value
			s.budget.Spend(document.Size(s.head(0)) / 32)
		}
		seen[string(s.pathText)] = true
		found = append(found, s)
	}
	if !s.budget.Legacy && !s.check(s.budget.Err()) {
		return
	}
	if o.format != formatString {
		s.budget.Unlimit()
		w.Array(len(found))
		for _, s := range found {
			w.Array(len(s.offsets))
			for _, at := range s.offsets {
				s.writeValue(s.values, at, o.format, o.layout)
			}
		}
		return
	}
	s.replyText(o.layout, func(p *document.Printer) {
		p.Byte('{')
		for i := 0; i < len(found) && p.Next(i == 0, 1); i++ {
			p.Name(found[i].pathText)
			found[i].print(p, legacy, 1)
		}
		p.Line(0)
		p.Byte('}')
	})
}

// jsonMGet implements JSON.MGET key [key ...] path. The element for a missing key, or a key of another type, is null.
func jsonMGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s := jsonSelection{tx: tx, w: w, budget: newJSONBudget(tx)}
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
		case s.path.Old && len(s.offsets) == 0:
			w.Null()
		case s.path.Old || s.chargeReply():
			s.replyText(document.Layout{}, func(p *document.Printer) { s.print(p, s.path.Old, 0) })
		}
		s.budget.Release()
		tx.Recycle()
	}
}

// jsonLenHandler returns the handler of JSON.ARRLEN, JSON.OBJLEN or JSON.STRLEN. kindName names kind in errors. If
// strict is set, a legacy path without a value of that kind gets one error that covers both a missing path and a wrong
// kind.
func jsonLenHandler(kind document.Kind, kindName string, strict bool) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		s, ok := selectPath(tx, args[1], pathOrRoot(args, 2), w)
		switch {
		case !ok:
		case s.doc == nil && s.path.Old:
			w.Null()
		case s.doc == nil:
			w.Error(errNoDocument)
		case strict || !s.path.Old:
			s.replyEach(isKind(kind), "not "+kindName, func(i int) { w.Int(int64(document.Len(s.head(i)))) })
		case len(s.offsets) == 0 && kind == document.Object:
			w.Null()
		case len(s.offsets) == 0:
			s.replyPathMissing("")
		case document.KindOf(s.head(0)) != kind:
			w.Error(wrongJSONKind(kindName, s.head(0)))
		default:
			w.Int(int64(document.Len(s.head(0))))
		}
	}
}

// wrongJSONKind returns the error for a node that is not of the wanted kind.
func wrongJSONKind(wanted string, node []byte) string {
	return "WRONGTYPE wrong type of path value - expected " + wanted + " but found " + document.KindOf(node).String()
}

func jsonType(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := selectPath(tx, args[1], pathOrRoot(args, 2), w)
	if !ok {
		return
	}
	if reply.Is3(w) { // RESP3 nests the reply, to allow for several paths
		w.Array(1)
	}
	switch {
	case s.doc == nil || s.path.Old && len(s.offsets) == 0:
		w.Null()
	case s.path.Old:
		w.BulkString(document.KindOf(s.head(0)).String())
	default:
		s.replyEach(anyNode, "", func(i int) { w.BulkString(document.KindOf(s.head(i)).String()) })
	}
}

func jsonObjKeys(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := selectPath(tx, args[1], pathOrRoot(args, 2), w)
	switch {
	case !ok:
	case s.path.Old && len(s.offsets) == 0:
		w.NullArray()
	case s.doc == nil:
		w.Error(errNoDocument)
	default:
		s.keepFirstIfLegacy()
		if !s.chargeReply() {
			return
		}
		s.replyEach(isKind(document.Object), "not an object", func(i int) {
			w.Array(document.Len(s.head(i)))
			s.doc.Each(s.offsets[i], func(name []byte, _ int) { w.Bulk(name) })
		})
	}
}

// jsonArrIndex implements JSON.ARRINDEX key path value [start [stop]]. stop is exclusive; 0 means the end of the array,
// and negative values count from the end.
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
	s, ok := selectPath(tx, args[1], args[2], w)
	switch {
	case !ok:
		return
	case s.doc == nil || s.path.Old && len(s.offsets) == 0:
		s.replyPathMissing("")
		return
	case s.path.Old && document.KindOf(s.head(0)) != document.Array:
		w.Error(wrongJSONKind("array", s.head(0)))
		return
	}
	s.keepFirstIfLegacy()
	defer s.charge(s.budget.Work)
	indexes := make([]int32, len(s.offsets))
	for i, at := range s.offsets {
		if head := s.head(i); document.KindOf(head) == document.Array && s.budget.Spend(1) {
			n := int64(document.Len(head))
			from, to := min(bounds[0], max(n-1, 0)), bounds[1] // a start beyond the end selects the last element
			if from < 0 {
				from = max(from+n, 0)
			}
			if to <= 0 {
				to += n
			}
			indexes[i] = int32(s.doc.Index(at, wanted, int(min(from, n)), int(min(to, n))))
		}
	}
	s.replyEach(isKind(document.Array), "", func(i int) { w.Int(int64(indexes[i])) })
}

func jsonResp(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := selectQuery(tx, args[1], pathOrRoot(args, 2), w)
	switch {
	case !ok:
	case s.doc == nil:
		w.Null()
	default:
		s.keepFirstIfLegacy()
		if s.chargeReply() {
			s.replyEach(anyNode, "", func(i int) { writeResp(w, s.values, s.offsets[i]) })
		}
	}
}

// jsonMemory implements JSON.DEBUG MEMORY. It replies with the encoded size of each selected value.
func jsonMemory(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := selectPath(tx, args[2], pathOrRoot(args, 3), w)
	switch {
	case !ok:
	case s.doc == nil && s.path.Old:
		w.Int(0)
	case s.doc == nil:
		w.Array(0)
	case s.path.Old && len(s.offsets) == 0:
		s.replyPathMissing("")
	case s.path.Old:
		w.Int(int64(document.Size(s.head(0))))
	default:
		s.replyEach(anyNode, "", func(i int) { w.Int(int64(document.Size(s.head(i)))) })
	}
}

var jsonDebugHelpLines = []string{
	"MEMORY <key> [path] - Returns how many bytes values take up.",
	"HELP - Prints this help.",
}

func jsonDebugHelp(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { replyHelp(w, jsonDebugHelpLines) }
