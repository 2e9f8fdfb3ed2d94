package command

import "github.com/larder-db/larder/engine/value/document"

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
		Group: "json", Since: "8.0.0", Summary: "Removes an element of arrays and returns it.", Syntax: "key [FORMAT format{STRINGS|EXPAND1|EXPAND}] [element(path [index:integer])]", Complexity: "O(N)",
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
		Syntax: "key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format{STRING|EXPAND1|EXPAND}] [path...]", Complexity: "O(N)",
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
		Syntax: "key path value [condition{NX|XX}] [FPHA precision] [FORMAT format{JSON|STRING}]", Complexity: "O(M+N)",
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
