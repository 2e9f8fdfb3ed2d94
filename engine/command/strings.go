package command

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// stringCommands are the basic commands on strings. The options of SET and GETEX are parsed in strings_options.go. The
// handlers for numbers, ranges and LCS have their own files.
var stringCommands = []Command{
	{
		Name: "APPEND", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: appendString, Event: "append", record: verbatim,
		Group: "string", Since: "2.0.0", Summary: "Appends bytes to a string, creating the key if needed.",
		Syntax: "key value", Complexity: "O(N)",
	},
	{
		Name: "DECR", Arity: 2, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: decr, Event: "incrby", Traits: Deferrable,
		Group: "string", Since: "1.0.0", Summary: "Decrements the integer in a string by one.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "DECRBY", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: decrBy, Event: "incrby", Traits: Deferrable,
		Group: "string", Since: "1.0.0", Summary: "Decrements the integer in a string by a given amount.",
		Syntax: "key decrement", Complexity: "O(1)",
	},
	{
		Name: "GET", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: get, Traits: copiesElements,
		Group: "string", Since: "1.0.0", Summary: "Returns the value of a string key.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "GETDEL", Arity: 2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: getDel, Gets: true, Traits: Deferrable | FreesSpace,
		Group: "string", Since: "6.2.0", Summary: "Returns the value of a string key and deletes the key.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "GETEX", Arity: -2, Flags: Write | Fast, Do: getEx, Traits: setsTTL, Gets: true, record: byDeadline,
		Keys: []KeySpec{{
			First: 1, Last: 1, Step: 1, Use: RW | Access | Update, Notes: "RW and UPDATE because it changes the TTL",
		}},
		Group: "string", Since: "6.2.0", Summary: "Returns the value of a string key and optionally sets or removes its TTL.",
		Syntax: "key [expiration{EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST}]", Complexity: "O(1)",
	},
	{
		Name: "GETRANGE", Arity: 4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: getRange, Traits: copiesElements,
		Group: "string", Since: "2.4.0", Summary: "Returns the substring between two byte offsets.",
		Syntax: "key start end", Complexity: "O(N)",
	},
	{
		Name: "GETSET", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: getSet, Gets: true, Traits: Deferrable,
		Group: "string", Since: "1.0.0", Summary: "Sets a string key and returns its previous value.",
		Syntax: "key value", Complexity: "O(1)",
	},
	{
		Name: "INCR", Arity: 2, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: incr, Event: "incrby", Traits: Deferrable,
		Group: "string", Since: "1.0.0", Summary: "Increments the integer in a string by one.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "INCRBY", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: incrBy, Event: "incrby", Traits: Deferrable,
		Group: "string", Since: "1.0.0", Summary: "Increments the integer in a string by a given amount.",
		Syntax: "key increment", Complexity: "O(1)",
	},
	{
		Name: "INCRBYFLOAT", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: incrByFloat, Event: "incrbyfloat",
		Group: "string", Since: "2.6.0", Summary: "Increments the number in a string by a floating-point amount.",
		Syntax: "key increment:double", Complexity: "O(1)",
	},
	{
		Name: "LCS", Arity: -3, Flags: ReadOnly | LongRead, Traits: GivesUpIfLong, Do: lcs,
		Keys:  []KeySpec{{First: 1, Last: 2, Step: 1, Use: RO | Access}},
		Group: "string", Since: "7.0.0", Summary: "Returns the longest common subsequence of two strings.",
		Syntax: "key1 key2#0 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]", Complexity: "O(N*M)",
	},
	{
		Name: "MGET", Arity: -2, Flags: ReadOnly | Fast, Keys: allKeys(RO | Access), Do: mGet, Traits: copiesElements,
		Group: "string", Since: "1.0.0", Summary: "Returns the values of multiple string keys.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard"},
	},
	{
		Name: "MSET", Arity: -3, Flags: Write | DenyOOM, Do: mSet,
		blind: always, overwrites: always,
		Keys:  []KeySpec{{First: 1, Last: -1, Step: 2, Use: OW | Update}},
		Group: "string", Since: "1.0.1", Summary: "Sets multiple string keys in one atomic step.",
		Syntax: "key_value(key value)...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard", "response_policy:all_succeeded"},
	},
	{
		Name: "MSETNX", Arity: -3, Flags: Write | DenyOOM, Do: mSetNX, blind: always,
		Keys:  []KeySpec{{First: 1, Last: -1, Step: 2, Use: OW | Insert}},
		Group: "string", Since: "1.0.1", Summary: "Atomically sets multiple string keys, only if none of them exists.",
		// no multi_shard tip: splitting the command would break its all-or-nothing condition
		Syntax: "key_value(key value)...", Complexity: "O(N)",
	},
	{
		Name: "PSETEX", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(OW | Update), Do: pSetEx,
		Traits: Deferrable, blind: always, overwrites: always,
		Group: "string", Since: "2.6.0", Summary: "Sets a string key with a TTL in milliseconds.",
		Syntax: "key milliseconds value", Complexity: "O(1)",
	},
	{
		Name: "SET", Arity: -3, Flags: Write | DenyOOM, Do: set,
		Traits: Deferrable, blind: setIsBlind, overwrites: setOverwrites, variableUse: setKeyUse, extended: &extendedSet,
		Keys: []KeySpec{{
			First: 1, Last: 1, Step: 1, Use: RW | Access | Update | VariableFlags,
			Notes: "RW and ACCESS due to the optional `GET` argument",
		}},
		Group: "string", Since: "1.0.0", Summary: "Sets a key to a string, replacing a value of any type. Supports conditions and a TTL.",
		Syntax: "key value [condition{NX|XX|IFEQ ifeq-value@8.4.0|IFNE ifne-value@8.4.0|IFDEQ ifdeq-digest:integer@8.4.0|IFDNE ifdne-digest:integer@8.4.0}@2.6.12] [GET@6.2.0] [expiration{EX seconds@2.6.12|PX milliseconds@2.6.12|EXAT unix-time-seconds@6.2.0|PXAT unix-time-milliseconds@6.2.0|KEEPTTL@6.0.0}]", Complexity: "O(1)",
	},
	{
		Name: "SETEX", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(OW | Update), Do: setEx,
		Traits: Deferrable, blind: always, overwrites: always,
		Group: "string", Since: "2.0.0", Summary: "Sets a string key with a TTL in seconds.",
		Syntax: "key seconds value", Complexity: "O(1)",
	},
	{
		Name: "SETNX", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: setNX,
		Traits: Deferrable, blind: always,
		Group: "string", Since: "1.0.0", Summary: "Sets a string key unless it already exists.",
		Syntax: "key value", Complexity: "O(1)",
	},
	{
		Name: "SETRANGE", Arity: 4, Flags: Write | DenyOOM, Grows: GrowsToOffset, Keys: oneKey(RW | Update), Do: setRange, Event: "setrange",
		offset: setRangeOffset, record: verbatim,
		Group: "string", Since: "2.2.0", Summary: "Overwrites part of a string, starting at a byte offset.",
		Syntax: "key offset value", Complexity: "O(N)",
	},
	{
		Name: "STRLEN", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: strLen, blind: always,
		Group: "string", Since: "2.2.0", Summary: "Returns the length of a string in bytes.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "SUBSTR", Arity: 4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: getRange, Traits: copiesElements,
		Group: "string", Since: "1.0.0", Summary: "Returns the substring between two byte offsets. Old name of GETRANGE.",
		Syntax: "key start end", Complexity: "O(N)",
	},
}

// lookupString returns the entry at key, with the whole string in e.Value, and whether the key exists. If the key holds
// another type, it writes the error and returns ok false.
func lookupString(tx *keyspace.Tx, key []byte, w reply.Writer) (e keyspace.Entry, found, ok bool) {
	e, found = tx.Get(tx.DB(), key)
	return loadWholeString(tx, key, e, found, w)
}

// loadWholeString implements lookupString for an entry that has already been looked up.
func loadWholeString(tx *keyspace.Tx, key []byte, e keyspace.Entry, found bool, w reply.Writer) (_ keyspace.Entry, _, ok bool) {
	if found && e.Kind != value.String {
		w.Error(reply.WrongType)
		return keyspace.Entry{}, false, false
	}
	e.Value = tx.Whole(tx.DB(), key, e)
	return e, found, true
}

// replyString replies with the string at key, or null. The results are those of lookupString.
func replyString(tx *keyspace.Tx, key []byte, w reply.Writer) (found, ok bool) {
	e, found, ok := lookupForReply(tx, key, w)
	switch {
	case !ok:
	case found:
		replyValue(tx, key, e, w)
	default:
		w.Null()
	}
	return found, ok
}

// putString stores a string at key with the given expiry in Unix milliseconds, or 0 for none, and emits the events. An
// expiry in the past deletes the key. timed is set if the command specified the TTL, which adds an expire event.
func putString(tx *keyspace.Tx, key, val []byte, expire int64, timed bool) {
	over := false
	if expire != 0 {
		expire, over = tx.Ends(expire)
	}
	if over {
		if !tx.Delete(tx.DB(), key) {
			tx.Touched(tx.DB(), key) // the key counts as created and then expired
			tx.Tell(tx.DB(), key, keyspace.Created)
		}
	} else {
		tx.Put(tx.DB(), key, keyspace.Entry{Kind: value.String, Value: val, Expire: expire})
		if len(val) > keyspace.MaxWholeString {
			tx.SplitLater(tx.DB(), key, len(val))
		}
	}
	tx.Tell(tx.DB(), key, eventSet)
	if timed {
		tx.Tell(tx.DB(), key, eventExpire)
	}
	if over {
		tx.Tell(tx.DB(), key, keyspace.Expired)
	}
}

func get(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	e, found := tx.Get(tx.DB(), args[1])
	switch {
	case !found:
		w.Null()
	case e.Kind != value.String:
		w.Error(reply.WrongType)
	default:
		replyEntryString(tx, args[1], e, w)
	}
}

func set(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) > 3 {
		setWithOptions(tx, args, w)
		return
	}
	putString(tx, args[1], args[2], 0, false)
	w.Simple(reply.OK)
}

// setWithOptions implements SET with at least one option.
func setWithOptions(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := parseSetOptions(args[3:])
	if !ok {
		w.Error(reply.Syntax)
		return
	}
	var expire int64
	if o.expiry != nil {
		if expire, ok = expiryArg(w, o.expiry, o.unit, clockOf(tx), "set"); !ok {
			return
		}
	}
	var old keyspace.Entry
	var found bool
	if o.get {
		tx.TellMisses(true)
	}
	met := true
	if o.condition.isSet() {
		if met, ok = o.condition.evaluate(tx, args[1], w); !ok {
			return
		}
	}
	if o.get {
		if old, found, ok = lookupForReply(tx, args[1], w); !ok {
			return
		}
		if found {
			replyValue(tx, args[1], old, w)
		} else {
			w.Null()
		}
	} else if o.onlyNew || o.onlyOld || o.keepTTL {
		old, found = tx.GetHead(tx.DB(), args[1])
	}
	if !met || o.onlyNew && found || o.onlyOld && !found {
		if !o.get {
			w.Null()
		}
		return
	}
	if o.keepTTL {
		expire = old.Expire
	}
	putString(tx, args[1], args[2], expire, o.expiry != nil)
	if !o.get {
		w.Simple(reply.OK)
	}
}

func setNX(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, found := tx.GetHead(tx.DB(), args[1]); found {
		w.Int(0)
		return
	}
	putString(tx, args[1], args[2], 0, false)
	w.Int(1)
}

func setEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setWithTTL(tx, args, w, expiryUnit{seconds: true}, "setex")
}

func pSetEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setWithTTL(tx, args, w, expiryUnit{}, "psetex")
}

// setWithTTL implements SETEX and PSETEX. command is the name in lower case, for errors.
func setWithTTL(tx *keyspace.Tx, args [][]byte, w reply.Writer, unit expiryUnit, command string) {
	expire, ok := expiryArg(w, args[2], unit, clockOf(tx), command)
	if !ok {
		return
	}
	putString(tx, args[1], args[3], expire, true)
	w.Simple(reply.OK)
}

func getSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, ok := replyString(tx, args[1], w); ok {
		putString(tx, args[1], args[2], 0, false)
	}
}

func getDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if found, _ := replyString(tx, args[1], w); found {
		tx.Delete(tx.DB(), args[1])
		tx.Tell(tx.DB(), args[1], keyspace.Deleted)
	}
}

func getEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := parseGetExOptions(args[2:])
	if !ok {
		w.Error(reply.Syntax)
		return
	}
	var e keyspace.Entry
	var found bool
	if w == reply.Discard { // only the reply needs the value
		e, found = tx.GetHead(tx.DB(), args[1])
		ok = !found || e.Kind == value.String
	} else {
		e, found, ok = lookupForReply(tx, args[1], w)
	}
	if !ok {
		return
	}
	if !found {
		w.Null()
		return
	}
	var expire int64
	if o.expiry != nil {
		if expire, ok = expiryArg(w, o.expiry, o.unit, clockOf(tx), "getex"); !ok {
			return
		}
	}
	replyValue(tx, args[1], e, w)
	switch {
	case o.persist:
		if e.Expire != 0 {
			tx.SetExpire(tx.DB(), args[1], 0)
			tx.Tell(tx.DB(), args[1], eventPersist)
		}
	case o.expiry == nil:
	default:
		until, over := tx.Ends(expire)
		if over {
			tx.Delete(tx.DB(), args[1])
			tx.Tell(tx.DB(), args[1], keyspace.Deleted)
			return
		}
		tx.SetExpire(tx.DB(), args[1], until)
		tx.Tell(tx.DB(), args[1], eventExpire)
	}
}

func mGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	w.Array(len(args) - 1)
	for keys := range slices.Chunk(args[1:], keyspace.Window) {
		tx.PrefetchKeys(keys)
		for _, key := range keys {
			if e, found := tx.Get(tx.DB(), key); found && e.Kind == value.String {
				replyEntryString(tx, key, e, w)
			} else {
				w.Null()
			}
			tx.Recycle()
		}
	}
}

func mSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args)%2 == 0 {
		w.Error("ERR wrong number of arguments for 'mset' command")
		return
	}
	storePairs(tx, args[1:])
	w.Simple(reply.OK)
}

func mSetNX(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args)%2 == 0 {
		w.Error("ERR wrong number of arguments for 'msetnx' command")
		return
	}
	for i := 1; i < len(args); i += 2 {
		if _, found := tx.GetHead(tx.DB(), args[i]); found {
			w.Int(0)
			return
		}
	}
	storePairs(tx, args[1:])
	w.Int(1)
}

// storePairs stores a list of alternating keys and values as strings without a TTL.
func storePairs(tx *keyspace.Tx, pairs [][]byte) {
	tx.CountChanges(len(pairs) / 2)
	for i := 0; i < len(pairs); i += 2 {
		putString(tx, pairs[i], pairs[i+1], 0, false)
		tx.RecordChanges()
	}
}
