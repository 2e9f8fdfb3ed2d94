package command

import "github.com/larder-db/larder/engine/value/document"

// jsonCommands operate on JSON documents. A JSONPath, which begins with $, selects any number of values, and the reply
// has one element for each. A legacy path selects one value, and the reply is an error or null if there is none.
var jsonCommands = []Command{
	{
		Name: "JSON.ARRAPPEND", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: jsonArrAppend, Event: "json.arrappend",
		Group: "json", Since: "8.0.0", Summary: "Appends values to the arrays at a path.", Syntax: "key path value...", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRINDEX", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonArrIndex,
		Group: "json", Since: "8.0.0", Summary: "Returns the first index of a value in the arrays at a path.", Syntax: "key path value [range(start:integer [stop:integer])]", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRINSERT", Arity: -5, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: jsonArrInsert, Event: "json.arrinsert",
		Group: "json", Since: "8.0.0", Summary: "Inserts values before an index in the arrays at a path.", Syntax: "key path index:integer value...", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRLEN", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonLenHandler(document.Array, "an array", true),
		Group: "json", Since: "8.0.0", Summary: "Returns the lengths of the arrays at a path.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRPOP", Arity: -2, Flags: Write, Keys: oneKey(RW | Access | Delete), Do: jsonArrPop, Event: "json.arrpop",
		Group: "json", Since: "8.0.0", Summary: "Removes and returns the element at an index of the arrays at a path.", Syntax: "key [FORMAT format{STRINGS|EXPAND1|EXPAND}] [element(path [index:integer])]", Complexity: "O(N)",
	},
	{
		Name: "JSON.ARRTRIM", Arity: 5, Flags: Write, Keys: oneKey(RW | Delete), Do: jsonArrTrim, Event: "json.arrtrim",
		Group: "json", Since: "8.0.0", Summary: "Trims the arrays at a path to a range of indexes.", Syntax: "key path start:integer stop:integer", Complexity: "O(N)",
	},
	{
		Name: "JSON.CLEAR", Arity: -2, Flags: Write, Keys: oneKey(RW | Delete), Do: jsonClear, Event: "json.clear",
		Group: "json", Since: "8.0.0", Summary: "Empties the arrays and objects at a path, and sets the numbers to 0.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.DEBUG", Arity: -2, Group: "json", Since: "8.0.0", Summary: "Inspects JSON documents.",
		Sub: []Command{{
			Name: "HELP", Arity: 2, Flags: Loading | Stale, Do: jsonDebugHelp,
			Group: "json", Since: "8.0.0", Summary: "Lists the subcommands.", Complexity: "O(1)",
		}, {
			Name: "MEMORY", Arity: -3, Flags: ReadOnly, Keys: []KeySpec{{First: 2, Last: 2, Step: 1, Use: RO | Access}}, Do: jsonMemory,
			Group: "json", Since: "8.0.0", Summary: "Returns the size in bytes of the values at a path.", Syntax: "key [path]", Complexity: "O(N)",
		}},
	},
	{
		Name: "JSON.DEL", Arity: -2, Flags: Write, Keys: oneKey(RM | Delete), Do: jsonDel,
		Group: "json", Since: "8.0.0", Summary: "Deletes the values at a path, or the whole document.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.FORGET", Arity: -2, Flags: Write, Keys: oneKey(RM | Delete), Do: jsonDel,
		Group: "json", Since: "8.0.0", Summary: "Deletes the values at a path, or the whole document. Alias of JSON.DEL.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.GET", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonGet,
		Group: "json", Since: "8.0.0", Summary: "Returns the values at one or more paths as JSON.",
		Syntax: "key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format{STRING|EXPAND1|EXPAND}] [path...]", Complexity: "O(N)",
	},
	{
		Name: "JSON.MERGE", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: jsonMerge, Event: "json.merge",
		Group: "json", Since: "8.0.0", Summary: "Applies a JSON merge patch to the values at a path. A null in the patch deletes the member.", Syntax: "key path value", Complexity: "O(M+N)",
	},
	{
		Name: "JSON.MGET", Arity: -3, Flags: ReadOnly, Keys: []KeySpec{{First: 1, Last: -2, Step: 1, Use: RO | Access}}, Do: jsonMGet,
		Group: "json", Since: "8.0.0", Summary: "Returns the values at a path in multiple documents.", Syntax: "key... path", Complexity: "O(M*N)",
		Tips: []string{"request_policy:multi_shard"},
	},
	{
		Name: "JSON.MSET", Arity: -4, Flags: Write | DenyOOM, Keys: []KeySpec{{First: 1, Last: -1, Step: 3, Use: RW | Update}}, Do: jsonMSet,
		Group: "json", Since: "8.0.0", Summary: "Atomically sets values in multiple documents.", Syntax: "triplet(key path value)...", Complexity: "O(K*(M+N))",
	},
	{
		Name: "JSON.NUMINCRBY", Arity: 4, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonArithmeticHandler(jsonAdd), Event: "json.numincrby",
		Group: "json", Since: "8.0.0", Summary: "Increments the numbers at a path by a given amount.", Syntax: "key path value:double", Complexity: "O(N)",
	},
	{
		Name: "JSON.NUMMULTBY", Arity: 4, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonArithmeticHandler(jsonMultiply), Event: "json.nummultby",
		Group: "json", Since: "8.0.0", Summary: "Multiplies the numbers at a path by a given factor.", Syntax: "key path value:double", Complexity: "O(N)",
	},
	{
		Name: "JSON.NUMPOWBY", Arity: 4, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonArithmeticHandler(jsonPower), Event: "json.numpowby",
		Group: "json", Since: "8.0.0", Summary: "Raises the numbers at a path to a given power.", Syntax: "key path value:double", Complexity: "O(N)",
	},
	{
		Name: "JSON.OBJKEYS", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonObjKeys,
		Group: "json", Since: "8.0.0", Summary: "Returns the member names of the objects at a path.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.OBJLEN", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonLenHandler(document.Object, "object", false),
		Group: "json", Since: "8.0.0", Summary: "Counts the members of the objects at a path.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.RESP", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonResp,
		Group: "json", Since: "8.0.0", Summary: "Returns the values at a path as RESP types.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.SET", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: jsonSet, Event: "json.set",
		Group: "json", Since: "8.0.0", Summary: "Sets the values at a path, or creates a document at the root path.",
		Syntax: "key path value [condition{NX|XX}] [FPHA precision] [FORMAT format{JSON|STRING}]", Complexity: "O(M+N)",
	},
	{
		Name: "JSON.STRAPPEND", Arity: -3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: jsonStrAppend, Event: "json.strappend",
		Group: "json", Since: "8.0.0", Summary: "Appends text to the strings at a path.", Syntax: "key [path] value", Complexity: "O(N)",
	},
	{
		Name: "JSON.STRLEN", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonLenHandler(document.String, "string", false),
		Group: "json", Since: "8.0.0", Summary: "Returns the lengths in bytes of the strings at a path.", Syntax: "key [path]", Complexity: "O(N)",
	},
	{
		Name: "JSON.TOGGLE", Arity: 3, Flags: Write, Keys: oneKey(RW | Access | Update), Do: jsonToggle, Event: "json.toggle",
		Group: "json", Since: "8.0.0", Summary: "Inverts the booleans at a path.", Syntax: "key path", Complexity: "O(N)",
	},
	{
		Name: "JSON.TYPE", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: jsonType,
		Group: "json", Since: "8.0.0", Summary: "Returns the types of the values at a path.", Syntax: "key [path]", Complexity: "O(N)",
	},
}
