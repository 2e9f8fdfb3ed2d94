package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// hashCommands are the basic commands on hashes. The handlers for increments and random fields are in hashes_number.go
// and hashes_random.go.
var hashCommands = []Command{
	{
		Name: "HDEL", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: hDel, Event: "hdel",
		Traits: DeferrableIfSmall | FreesSpace, record: verbatimOrUnlink, elements: elementsFrom(2, 1),
		Group: "hash", Since: "2.0.0", Summary: "Deletes fields from a hash. Deletes the key when the hash becomes empty.",
		Syntax: "key field...", Complexity: "O(M*log(N))",
	},
	{
		Name: "HEXISTS", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: hExists,
		Group: "hash", Since: "2.0.0", Summary: "Checks whether a hash contains a field.",
		Syntax: "key field", Complexity: "O(log(N))",
	},
	{
		Name: "HGET", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: hGet,
		Group: "hash", Since: "2.0.0", Summary: "Returns the value of a hash field.",
		Syntax: "key field", Complexity: "O(log(N))",
	},
	{
		Name: "HGETALL", Arity: 2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: hGetAll, Traits: copiesElements,
		Group: "hash", Since: "2.0.0", Summary: "Returns every field of a hash with its value.",
		Syntax: "key", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "HINCRBY", Arity: 4, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: hIncrBy, Event: "hincrby",
		Traits: DeferrableIfSmall, record: byField, elements: elementsFrom(2, 2),
		Group: "hash", Since: "2.0.0", Summary: "Increments the integer in a hash field by a given amount.",
		Syntax: "key field increment", Complexity: "O(log(N))",
	},
	{
		Name: "HINCRBYFLOAT", Arity: 4, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: hIncrByFloat, Event: "hincrbyfloat",
		record: byField, elements: elementsFrom(2, 2),
		Group: "hash", Since: "2.6.0", Summary: "Increments the number in a hash field by a floating-point amount.",
		Syntax: "key field increment:double", Complexity: "O(log(N))",
	},
	{
		Name: "HKEYS", Arity: 2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: hKeys, Traits: copiesElements,
		Group: "hash", Since: "2.0.0", Summary: "Returns the field names of a hash.",
		Syntax: "key", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "HLEN", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: hLen,
		Group: "hash", Since: "2.0.0", Summary: "Counts the fields of a hash.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "HMGET", Arity: -3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: hMGet,
		Group: "hash", Since: "2.0.0", Summary: "Returns the values of multiple hash fields.",
		Syntax: "key field...", Complexity: "O(M*log(N))",
	},
	{
		Name: "HMSET", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Update), Do: hMSet, Event: "hset",
		Traits: DeferrableIfSmall, record: verbatim, elements: elementsFrom(2, 2),
		Group: "hash", Since: "2.0.0", Summary: "Sets multiple hash fields. Superseded by HSET.",
		Syntax: "key field_value(field value)...", Complexity: "O(M*log(N))",
	},
	{
		Name: "HRANDFIELD", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: hRandField,
		Group: "hash", Since: "6.2.0", Summary: "Returns random fields of a hash, optionally with their values.",
		Syntax: "key [options(count [WITHVALUES])]", Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "HSCAN", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: hScan,
		Group: "hash", Since: "2.8.0", Summary: "Iterates over the fields of a hash with a cursor.",
		Syntax: "key cursor [MATCH pattern] [COUNT count] [NOVALUES@7.4.0]", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "HSET", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Update), Do: hSet, Event: "hset",
		Traits: DeferrableIfSmall, record: verbatim, elements: elementsFrom(2, 2),
		Group: "hash", Since: "2.0.0", Summary: "Sets hash fields, creating the hash if needed.",
		Syntax: "key field_value(field value)...", Complexity: "O(M*log(N))",
	},
	{
		Name: "HSETNX", Arity: 4, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: hSetNX, Event: "hset",
		Traits: DeferrableIfSmall, record: byField, elements: elementsFrom(2, 2),
		Group: "hash", Since: "2.0.0", Summary: "Sets a hash field unless it already exists.",
		Syntax: "key field value", Complexity: "O(log(N))",
	},
	{
		Name: "HSTRLEN", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: hStrLen,
		Group: "hash", Since: "3.2.0", Summary: "Returns the length in bytes of a hash field's value.",
		Syntax: "key field", Complexity: "O(log(N))",
	},
	{
		Name: "HVALS", Arity: 2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: hVals, Traits: copiesElements,
		Group: "hash", Since: "2.0.0", Summary: "Returns the values of all fields of a hash.",
		Syntax: "key", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
}

func hSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if added, ok := storeFields(tx, args, w, "hset"); ok {
		w.Int(added)
	}
}

func hMSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, ok := storeFields(tx, args, w, "hmset"); ok {
		w.Simple(reply.OK)
	}
}

// storeFields implements HSET and HMSET without the success reply, and returns the number of new fields. On failure it
// writes the error and returns false. command is the name in lower case, for errors.
func storeFields(tx *keyspace.Tx, args [][]byte, w reply.Writer, command string) (added int64, ok bool) {
	if len(args)%2 != 0 {
		w.Error("ERR wrong number of arguments for '" + command + "' command")
		return 0, false
	}
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return 0, false
	}
	for i := 2; i < len(args); i += 2 {
		if h.Set(args[i], args[i+1]) {
			added++
		}
	}
	addFieldsOfPairs(tx, args[2:])
	tx.CountChanges(len(args)/2 - 1)
	return added, true
}

func hSetNX(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	if _, found := h.Get(args[2]); found {
		w.Int(0)
		return
	}
	h.Set(args[2], args[3])
	tx.AddSubkey(args[2])
	w.Int(1)
}

func hGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if h, ok := openHash(tx, args[1], w); ok {
		replyField(h, args[2], w)
	}
}

func hMGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	w.Array(len(args) - 2)
	for _, field := range args[2:] {
		replyField(h, field, w)
	}
}

// replyField replies with the value of a field, or null if the field does not exist.
func replyField(h *collection.Hash, field []byte, w reply.Writer) {
	if val, found := h.Get(field); found {
		w.Bulk(val)
	} else {
		w.Null()
	}
}

func hDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	var n int64
	for _, field := range args[2:] {
		if h.Delete(field) {
			tx.AddSubkey(field)
			n++
		}
	}
	tx.CountChanges(int(n))
	w.Int(n)
}

func hLen(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if h, ok := openHash(tx, args[1], w); ok {
		w.Int(int64(h.Len()))
	}
}

func hStrLen(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if h, ok := openHash(tx, args[1], w); ok {
		val, _ := h.Get(args[2])
		w.Int(int64(len(val)))
	}
}

func hExists(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if h, ok := openHash(tx, args[1], w); ok {
		_, found := h.Get(args[2])
		replyOneOrZero(found, w)
	}
}

// replyOneOrZero replies with the integer 1 if found is true, and 0 otherwise.
func replyOneOrZero(found bool, w reply.Writer) {
	if found {
		w.Int(1)
	} else {
		w.Int(0)
	}
}

func hGetAll(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	w.Map(h.Len())
	for field, val := range h.All() {
		w.Bulk(field)
		w.Bulk(val)
	}
}

func hKeys(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if h, ok := openHash(tx, args[1], w); ok {
		replyFields(h, w)
	}
}

// replyFields replies with all field names of h.
func replyFields(h *collection.Hash, w reply.Writer) {
	w.Array(h.Len())
	for field := range h.All() {
		w.Bulk(field)
	}
}

func hVals(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	w.Array(h.Len())
	for _, val := range h.All() {
		w.Bulk(val)
	}
}

func hScan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[2])
	if !ok {
		w.Error(errInvalidCursor)
		return
	}
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	found := reply.NewList(w)
	defer found.Close()
	if h.Len() == 0 { // Redis does not validate the options for a missing key
		replyScan(tx, &found, 0, w)
		return
	}
	o, ok := parseScanOptions(tx, w, args[3:], scanHash)
	if !ok {
		return
	}
	match := newGlobMatcher(tx, o.pattern)
	next := match.scan(cursor, o.count, func(cursor uint64, count int) uint64 {
		return h.Scan(cursor, count, func(field, val []byte) {
			if match.matches(field) {
				found.Add(field)
				if !o.noValues {
					found.Add(val)
				}
			}
		})
	})
	if !match.replyIfFailed(w) {
		replyScan(tx, &found, next, w)
	}
}
