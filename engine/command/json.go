package command

import (
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

// Commands on JSON documents. A path that begins with $ selects any number of places, and the reply has an element for each. An older path stands
// for one place, and a command that finds none answers with an error or null.
var jsonCommands = []Command{
	{
		Name: "JSON.ARRAPPEND", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: jsonArrAppend, Event: "json.arrappend",
		Group: "json", Since: "8.0.0", Summary: "Adds values to the end of arrays.", Syntax: "key path value...", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRINDEX", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonArrIndex,
		Group: "json", Since: "8.0.0", Summary: "Finds a value in arrays.", Syntax: "key path value [range(start:integer [stop:integer])]", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRINSERT", Arity: -5, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: jsonArrInsert, Event: "json.arrinsert",
		Group: "json", Since: "8.0.0", Summary: "Adds values before an element of arrays.", Syntax: "key path index:integer value...", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRLEN", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonLen(document.Array, "an array", true),
		Group: "json", Since: "8.0.0", Summary: "Returns the lengths of arrays.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRPOP", Arity: -2, Flags: Write, Keys: oneKey(RW | Access | Delete), Do: jsonArrPop, Event: "json.arrpop",
		Group: "json", Since: "8.0.0", Summary: "Removes an element of arrays and returns it.", Syntax: "key [element(path [index:integer])]", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRTRIM", Arity: 5, Flags: Write, Keys: oneKey(RW | Delete), Do: jsonArrTrim, Event: "json.arrtrim",
		Group: "json", Since: "8.0.0", Summary: "Keeps a range of the elements of arrays.", Syntax: "key path start:integer stop:integer", Complexity: "O(N)",
	},
	{
		Name: "JSON.CLEAR", Arity: -2, Flags: Write, Keys: oneKey(RW | Delete), Do: jsonClear, Event: "json.clear",
		Group: "json", Since: "8.0.0", Summary: "Empties arrays and objects, and sets numbers to 0.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.DEBUG", Arity: -2, Group: "json", Since: "8.0.0", Summary: "Commands for debugging documents.",
		Sub: []Command{{
			Name: "HELP", Arity: 2, Flags: Loading | Stale, Do: jsonDebugHelp,
			Group: "json", Since: "8.0.0", Summary: "Returns what JSON.DEBUG can do.", Complexity: "O(1)",
		}, {
			Name: "MEMORY", Arity: -3, Flags: ReadOnly, Keys: []KeySpec{{First: 2, Last: 2, Step: 1, Use: RO | Access}}, Do: jsonMemory,
			Group: "json", Since: "8.0.0", Summary: "Returns how many bytes values take up.", Syntax: "key [path]", Complexity: "O(N)",
		}},
	},
	{
		Name: "JSON.DEL", Arity: -2, Flags: Write, Keys: oneKey(RM | Delete), Do: jsonDel,
		Group: "json", Since: "8.0.0", Summary: "Removes values, or the document.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.FORGET", Arity: -2, Flags: Write, Keys: oneKey(RM | Delete), Do: jsonDel,
		Group: "json", Since: "8.0.0", Summary: "Removes values, or the document; another name of JSON.DEL.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.GET", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonGet,
		Group: "json", Since: "8.0.0", Summary: "Returns values as JSON.",
		Syntax: "key [INDENT indent] [NEWLINE newline] [SPACE space] [path...]", Complexity: "O(N)",
	},
	{
		Name: "JSON.MERGE", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: jsonMerge, Event: "json.merge",
		Group: "json", Since: "8.0.0", Summary: "Merges a value into others: its members replace theirs, and null removes them.", Syntax: "key path value", Complexity: "O(M+N)",
	},
	{
		Name: "JSON.MGET", Arity: -3, Flags: ReadOnly, Keys: []KeySpec{{First: 1, Last: -2, Step: 1, Use: RO | Access}}, Do: jsonMGet,
		Group: "json", Since: "8.0.0", Summary: "Returns values of several documents.", Syntax: "key... path", Complexity: "O(M*N)",
		Tips: []string{"request_policy:multi_shard"},
	},
	{
		Name: "JSON.MSET", Arity: -4, Flags: Write | DenyOOM, Keys: []KeySpec{{First: 1, Last: -1, Step: 3, Use: RW | Update}}, Do: jsonMSet,
		Group: "json", Since: "8.0.0", Summary: "Sets values of several documents, all at once.", Syntax: "triplet(key path value)...", Complexity: "O(K*(M+N))",
	},
	{
		Name: "JSON.NUMINCRBY", Arity: 4, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonNumber(plus), Event: "json.numincrby",
		Group: "json", Since: "8.0.0", Summary: "Adds a number to numbers.", Syntax: "key path value:double", Complexity: "O(N)",
	},
	{
		Name: "JSON.NUMMULTBY", Arity: 4, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonNumber(times), Event: "json.nummultby",
		Group: "json", Since: "8.0.0", Summary: "Multiplies numbers by a number.", Syntax: "key path value:double", Complexity: "O(N)",
	},
	{
		Name: "JSON.NUMPOWBY", Arity: 4, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonNumber(power), Event: "json.numpowby",
		Group: "json", Since: "8.0.0", Summary: "Raises numbers to a power.", Syntax: "key path value:double", Complexity: "O(N)",
	},
	{
		Name: "JSON.OBJKEYS", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonObjKeys,
		Group: "json", Since: "8.0.0", Summary: "Returns the names of the members of objects.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.OBJLEN", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonLen(document.Object, "object", false),
		Group: "json", Since: "8.0.0", Summary: "Returns how many members objects have.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.RESP", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonResp,
		Group: "json", Since: "8.0.0", Summary: "Returns values in the types of the protocol.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.SET", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: jsonSet, Event: "json.set",
		Group: "json", Since: "8.0.0", Summary: "Sets values, or adds a member to objects, or stores a document.",
		Syntax: "key path value [condition{NX|XX}] [FPHA precision]", Complexity: "O(M+N)",
	},
	{
		Name: "JSON.STRAPPEND", Arity: -3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: jsonStrAppend, Event: "json.strappend",
		Group: "json", Since: "8.0.0", Summary: "Adds text to the end of strings.", Syntax: "key [path] value", Complexity: "O(N)",
	},
	{
		Name: "JSON.STRLEN", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonLen(document.String, "string", false),
		Group: "json", Since: "8.0.0", Summary: "Returns the lengths of strings in bytes.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.TOGGLE", Arity: 3, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonToggle, Event: "json.toggle",
		Group: "json", Since: "8.0.0", Summary: "Turns true into false, and false into true.", Syntax: "key path", Complexity: "O(N)",
	},
	{
		Name: "JSON.TYPE", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonType,
		Group: "json", Since: "8.0.0", Summary: "Returns the types of values.", Syntax: "key [path]", Complexity: "O(N)",
	},
}

// effortOfLooking is what a script pays for a value that a path looks at, in bytes of a string.
const effortOfLooking = 8

// noDocument answers a command on a key that is not there.
const noDocument = "ERR could not perform this operation on a key that doesn't exist"

// selection is what a path selects in the document of a key.
type selection struct {
	tx      *keyspace.Tx
	w       reply.Writer
	key     []byte
	entry   keyspace.Entry
	doc     []byte // nil: the key is not there
	text    []byte // the path
	path    *document.Path
	places  []int
	results []byte // of a projection: then places lie in it, not in doc
	work    int    // of the command's paths so far
	changed bool   // doc is to be stored
}

var rootPath = []byte{'.'}

// choose looks up a document and the places of a path. ok is false if it has answered an error.
func choose(tx *keyspace.Tx, key, path []byte, w reply.Writer) (s selection, ok bool) {
	return chooseBy(document.ParsePath, tx, key, path, w)
}

// query is choose for the commands that take projections too.
func query(tx *keyspace.Tx, key, path []byte, w reply.Writer) (s selection, ok bool) {
	return chooseBy(document.ParseQuery, tx, key, path, w)
}

type pathParser func(text []byte) (*document.Path, error)

func chooseBy(parse pathParser, tx *keyspace.Tx, key, path []byte, w reply.Writer) (s selection, ok bool) {
	s = selection{tx: tx, w: w, key: key, text: path}
	if s.path, ok = jsonPath(parse, path, w); !ok {
		return s, false
	}
	if !s.lookUp() {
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

func jsonPath(parse pathParser, text []byte, w reply.Writer) (*document.Path, bool) {
	p, err := parse(text)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return p, err == nil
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
	s.entry = e
	return s.read(e)
}

// read reads the document of an entry. It is checked here if it is stored in pieces; others are checked when they are read from the disk.
func (s *selection) read(e keyspace.Entry) (ok bool) {
	doc := s.tx.Whole(s.tx.DB(), s.key, e)
	if doc == nil {
		return false // this is an event loop, and a worker does it
	}
	if e.Long() {
		if err := document.Check(doc); err != nil {
			s.w.Error("ERR " + err.Error())
			return false
		}
	}
	s.doc = doc
	return true
}

func (s *selection) find() (ok bool) {
	var err error
	before := s.work
	if s.results = nil; s.path.IsProjection() {
		s.results, s.places, err = s.path.Project(s.doc, &s.work)
	} else {
		s.places, err = s.path.Find(s.doc, &s.work)
	}
	if err != nil {
		s.w.Error("ERR " + err.Error())
	}
	s.tx.StriveMore((s.work - before) * effortOfLooking)
	return err == nil
}

// at is the i-th value.
func (s *selection) at(i int) []byte {
	if s.results != nil {
		return s.results[s.places[i]:]
	}
	return s.doc[s.places[i]:]
}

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

// store puts a changed document in the place of the old one.
func (s *selection) store(doc []byte) {
	s.tx.Put(s.tx.DB(), s.key, keyspace.Entry{Kind: value.JSON, Value: doc, Expire: s.entry.Expire})
}

// edit returns the document with changed places, which are sorted; nil: it has answered an error. s.doc may be the stored bytes themselves, so it
// must not be read once the new document is stored.
func (s *selection) edit(places []int, change document.Change) []byte {
	doc, err := document.Edit(s.doc, places, change)
	if err != nil {
		s.w.Error("ERR " + err.Error())
		return nil
	}
	return doc
}

// parse reads a value that a client has given.
func parseJSON(dst, text []byte, w reply.Writer) ([]byte, bool) {
	node, err := document.Parse(dst, text)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return node, err == nil
}

// each answers with an element for each place of a JSONPath, or with that of the last place where what fits. An older path without one is an error.
func (s *selection) each(fits func(node []byte) bool, what string, answer func(i int)) {
	if !s.path.Old {
		s.w.Array(len(s.places))
		for i := range s.places {
			if fits(s.at(i)) {
				answer(i)
			} else {
				s.w.Null()
			}
		}
		return
	}
	for i := len(s.places) - 1; i >= 0; i-- {
		if fits(s.at(i)) {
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
