package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// The commands on strings as a whole. Options of SET and GETEX are read in strings_options.go; numbers, parts of
// strings and LCS have files of their own.
var stringCommands = []Command{
	{
		Name: "APPEND", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: appendString, Event: "append",
		Group: "string", Since: "2.0.0", Summary: "Adds bytes to the end of a string, which is created if need be.",
		Syntax: "key value", Complexity: "O(N)",
	},
	{
		Name: "DECR", Arity: 2, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: decr, Event: "incrby",
		Group: "string", Since: "1.0.0", Summary: "Takes one from the integer that a string holds.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "DECRBY", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: decrBy, Event: "incrby",
		Group: "string", Since: "1.0.0", Summary: "Takes a number from the integer that a string holds.",
		Syntax: "key decrement", Complexity: "O(1)",
	},
	{
		Name: "GET", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: get,
		Group: "string", Since: "1.0.0", Summary: "Returns the string stored under a key.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "GETDEL", Arity: 2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: getDel, Gets: true,
		Group: "string", Since: "6.2.0", Summary: "Returns a string and removes its key.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "GETEX", Arity: -2, Flags: Write | Fast, Do: getEx, Gets: true,
		Keys: []KeySpec{{
			First: 1, Last: 1, Step: 1, Use: RW | Access | Update, Notes: "RW and UPDATE because it changes the TTL",
		}},
		Group: "string", Since: "6.2.0", Summary: "Returns a string and sets or removes its time to live.",
		Syntax: "key [expiration{EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST}]", Complexity: "O(1)",
	},
	{
		Name: "GETRANGE", Arity: 4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: getRange,
		Group: "string", Since: "2.4.0", Summary: "Returns a part of a string, given by its first and last byte.",
		Syntax: "key start end", Complexity: "O(N)",
	},
	{
		Name: "GETSET", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: getSet, Gets: true,
		Group: "string", Since: "1.0.0", Summary: "Stores a string and returns the one it replaces.",
		Syntax: "key value", Complexity: "O(1)",
	},
	{
		Name: "INCR", Arity: 2, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: incr, Event: "incrby",
		Group: "string", Since: "1.0.0", Summary: "Adds one to the integer that a string holds.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "INCRBY", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: incrBy, Event: "incrby",
		Group: "string", Since: "1.0.0", Summary: "Adds a number to the integer that a string holds.",
		Syntax: "key increment", Complexity: "O(1)",
	},
	{
		Name: "INCRBYFLOAT", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: incrByFloat, Event: "incrbyfloat",
		Group: "string", Since: "2.6.0", Summary: "Adds a floating point number to the number that a string holds.",
		Syntax: "key increment:double", Complexity: "O(1)",
	},
	{
		Name: "LCS", Arity: -3, Flags: ReadOnly | LongRead, Do: lcs,
		Keys:  []KeySpec{{First: 1, Last: 2, Step: 1, Use: RO | Access}},
		Group: "string", Since: "7.0.0", Summary: "Finds the longest common subsequence of two strings.",
		Syntax: "key1 key2#0 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]", Complexity: "O(N*M)",
	},
	{
		Name: "MGET", Arity: -2, Flags: ReadOnly | Fast, Keys: allKeys(RO | Access), Do: mGet,
		Group: "string", Since: "1.0.0", Summary: "Returns the strings stored under several keys.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard"},
	},
	{
		Name: "MSET", Arity: -3, Flags: Write | DenyOOM, Do: mSet,
		Keys:  []KeySpec{{First: 1, Last: -1, Step: 2, Use: OW | Update}},
		Group: "string", Since: "1.0.1", Summary: "Stores several strings, all at once.",
		Syntax: "key_value(key value)...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard", "response_policy:all_succeeded"},
	},
	{
		Name: "MSETNX", Arity: -3, Flags: Write | DenyOOM, Do: mSetNX,
		Keys:  []KeySpec{{First: 1, Last: -1, Step: 2, Use: OW | Insert}},
		Group: "string", Since: "1.0.1", Summary: "Stores several strings, unless one of the keys exists.",
		Syntax: "key_value(key value)...", Complexity: "O(N)", // no multi_shard among the tips: a part that a client sends to another shard would be on its own
	},
	{
		Name: "PSETEX", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(OW | Update), Do: pSetEx,
		Group: "string", Since: "2.6.0", Summary: "Stores a string with a time to live in milliseconds.",
		Syntax: "key milliseconds value", Complexity: "O(1)",
	},
	{
		Name: "SET", Arity: -3, Flags: Write | DenyOOM, Do: set,
		Keys: []KeySpec{{
			First: 1, Last: 1, Step: 1, Use: RW | Access | Update | VariableFlags,
			Notes: "RW and ACCESS due to the optional `GET` argument",
		}},
		Group: "string", Since: "1.0.0", Summary: "Stores a string under a key, whatever the key held.",
		Syntax: "key value [condition{NX|XX|IFEQ ifeq-value@8.4.0|IFNE ifne-value@8.4.0|IFDEQ ifdeq-digest:integer@8.4.0|IFDNE ifdne-digest:integer@8.4.0}@2.6.12] [GET@6.2.0] [expiration{EX seconds@2.6.12|PX milliseconds@2.6.12|EXAT unix-time-seconds@6.2.0|PXAT unix-time-milliseconds@6.2.0|KEEPTTL@6.0.0}]", Complexity: "O(1)",
	},
	{
		Name: "SETEX", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(OW | Update), Do: setEx,
		Group: "string", Since: "2.0.0", Summary: "Stores a string with a time to live in seconds.",
		Syntax: "key seconds value", Complexity: "O(1)",
	},
	{
		Name: "SETNX", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: setNX,
		Group: "string", Since: "1.0.0", Summary: "Stores a string unless the key exists.",
		Syntax: "key value", Complexity: "O(1)",
	},
	{
		Name: "SETRANGE", Arity: 4, Flags: Write | DenyOOM, Grows: GrowsToOffset, Keys: oneKey(RW | Update), Do: setRange, Event: "setrange",
		Group: "string", Since: "2.2.0", Summary: "Overwrites a part of a string from a byte offset on.",
		Syntax: "key offset value", Complexity: "O(N)",
	},
	{
		Name: "STRLEN", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: strLen,
		Group: "string", Since: "2.2.0", Summary: "Returns the length of a string in bytes.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "SUBSTR", Arity: 4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: getRange,
		Group: "string", Since: "1.0.0", Summary: "Returns a part of a string; the old name of GETRANGE.",
		Syntax: "key start end", Complexity: "O(N)",
	},
}

// lookupString looks up a key that should hold a string or nothing. ok is false where it holds another kind: then the
// error has been answered.
func lookupString(tx *keyspace.Tx, key []byte, w reply.Writer) (e keyspace.Entry, found, ok bool) {
	e, found = tx.Get(tx.DB(), key)
	return wholeString(tx, key, e, found, w)
}

func wholeString(tx *keyspace.Tx, key []byte, e keyspace.Entry, found bool, w reply.Writer) (_ keyspace.Entry, _, ok bool) {
	if found && e.Kind != value.String {
		w.Error(reply.WrongType)
		return keyspace.Entry{}, false, false
	}
	e.Value = tx.Whole(tx.DB(), key, e)
	return e, found, true
}

// replyString answers with the string under key, or the absent value. found and ok are lookupString's.
func replyString(tx *keyspace.Tx, key []byte, w reply.Writer) (found, ok bool) {
	e, found, ok := lookupToReply(tx, key, w)
	switch {
	case !ok:
	case found:
		replyValue(tx, key, e, w)
	default:
		w.Null()
	}
	return found, ok
}

// putString puts a new string under key with its time to live (0: none); one that is over already removes the key. timed
// says that the command gives the time to live.
func putString(tx *keyspace.Tx, key, val []byte, expire int64, timed bool) {
	over := false
	if expire != 0 {
		expire, over = tx.Ends(expire)
	}
	if over {
		if !tx.Delete(tx.DB(), key) {
			tx.Touched(tx.DB(), key) // it was there for a moment
			tx.Tell(tx.DB(), key, keyspace.Created)
		}
	} else {
		tx.Put(tx.DB(), key, keyspace.Entry{Kind: value.String, Value: val, Expire: expire})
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
	tx.Put(tx.DB(), args[1], keyspace.Entry{Kind: value.String, Value: args[2]})
	tx.Tell(tx.DB(), args[1], eventSet)
	w.Simple(reply.OK)
}

func setWithOptions(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := parseSetOptions(args[3:])
	if !ok {
		w.Error(reply.Syntax)
		return
	}
	var expire int64
	if o.expiry != nil {
		if expire, ok = expiryArg(w, o.expiry, o.unit, tx.Now(), "set"); !ok {
			return
		}
	}
	var old keyspace.Entry
	var found bool
	if o.get {
		tx.TellMisses(true)
	}
	met := true
	if o.when.asked() {
		if met, ok = o.when.meets(tx, args[1], w); !ok {
			return
		}
	}
	if o.get {
		if old, found, ok = lookupToReply(tx, args[1], w); !ok {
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
	setFor(tx, args, w, expiryUnit{seconds: true}, "setex")
}

func pSetEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setFor(tx, args, w, expiryUnit{}, "psetex")
}

func setFor(tx *keyspace.Tx, args [][]byte, w reply.Writer, unit expiryUnit, command string) {
	expire, ok := expiryArg(w, args[2], unit, tx.Now(), command)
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
	e, found, ok := lookupToReply(tx, args[1], w)
	if !ok {
		return
	}
	if !found {
		w.Null()
		return
	}
	var expire int64
	if o.expiry != nil {
		if expire, ok = expiryArg(w, o.expiry, o.unit, tx.Now(), "getex"); !ok {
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
	for _, key := range args[1:] {
		if e, found := tx.Get(tx.DB(), key); found && e.Kind == value.String {
			replyEntryString(tx, key, e, w)
		} else {
			w.Null()
		}
		tx.Recycle()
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

// storePairs stores strings given as key, value, key, value …
func storePairs(tx *keyspace.Tx, pairs [][]byte) {
	for i := 0; i < len(pairs); i += 2 {
		putString(tx, pairs[i], pairs[i+1], 0, false)
	}
}
