package command

import (
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// expireCommands get and set the TTLs of keys.
var expireCommands = []Command{
	{
		Name: "EXPIRE", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: expire,
		Traits: Deferrable | ignoresStreams | setsTTL, record: byDeadline, elements: noElements,
		Group: "generic", Since: "1.0.0", Summary: "Sets the TTL of a key in seconds.",
		Syntax: "key seconds [condition{NX|XX|GT|LT}@7.0.0]", Complexity: "O(1)",
	},
	{
		Name: "EXPIREAT", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: expireAt,
		Traits: Deferrable | ignoresStreams | setsTTL, record: byDeadline, elements: noElements,
		Group: "generic", Since: "1.2.0", Summary: "Makes a key expire at a Unix timestamp in seconds.",
		Syntax: "key unix-time-seconds [condition{NX|XX|GT|LT}@7.0.0]", Complexity: "O(1)",
	},
	{
		Name: "EXPIRETIME", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: expireTime, blind: always,
		Group: "generic", Since: "7.0.0", Summary: "Returns the Unix timestamp in seconds at which a key expires.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "PERSIST", Arity: 2, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: persist, Event: "persist",
		Traits: Deferrable | setsTTL, record: byDeadline, elements: noElements,
		Group: "generic", Since: "2.2.0", Summary: "Removes the TTL of a key.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "PEXPIRE", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: pExpire,
		Traits: Deferrable | ignoresStreams | setsTTL, record: byDeadline, elements: noElements,
		Group: "generic", Since: "2.6.0", Summary: "Sets the TTL of a key in milliseconds.",
		Syntax: "key milliseconds [condition{NX|XX|GT|LT}@7.0.0]", Complexity: "O(1)",
	},
	{
		Name: "PEXPIREAT", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: pExpireAt,
		Traits: Deferrable | ignoresStreams | setsTTL, record: byDeadline, elements: noElements,
		Group: "generic", Since: "2.6.0", Summary: "Makes a key expire at a Unix timestamp in milliseconds.",
		Syntax: "key unix-time-milliseconds [condition{NX|XX|GT|LT}@7.0.0]", Complexity: "O(1)",
	},
	{
		Name: "PEXPIRETIME", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: pExpireTime, blind: always,
		Group: "generic", Since: "7.0.0", Summary: "Returns the Unix timestamp in milliseconds at which a key expires.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "PTTL", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: pTTL, blind: always,
		Group: "generic", Since: "2.6.0", Summary: "Returns the remaining TTL of a key in milliseconds.",
		Syntax: "key", Complexity: "O(1)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "TTL", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: ttl, blind: always,
		Group: "generic", Since: "1.0.0", Summary: "Returns the remaining TTL of a key in seconds.",
		Syntax: "key", Complexity: "O(1)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: internalPrefix + "EXPIRE", Arity: -2, Flags: Write, Keys: allKeys(RM | Delete), Do: deleteExpired,
		Traits: Deferrable, blind: always, elements: noElements,
		Group: "generic", Since: "7.0.0", Summary: "Deletes the given keys if they have expired.",
	},
}

func expire(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setKeyExpiry(tx, args, w, expiryUnit{seconds: true}, "expire")
}

func expireAt(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setKeyExpiry(tx, args, w, expiryUnit{seconds: true, absolute: true}, "expireat")
}

func pExpire(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setKeyExpiry(tx, args, w, expiryUnit{}, "pexpire")
}

func pExpireAt(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setKeyExpiry(tx, args, w, expiryUnit{absolute: true}, "pexpireat")
}

// setKeyExpiry implements EXPIRE and its variants. A time in the past deletes the key. name is the command name in
// lower case, for errors.
func setKeyExpiry(tx *keyspace.Tx, args [][]byte, w reply.Writer, unit expiryUnit, name string) {
	condition, ok := parseExpireCondition(args[3:], w)
	if !ok {
		return
	}
	at, ok := deadlineArg(w, args[2], unit, clockOf(tx), name)
	if !ok {
		return
	}
	e, found := tx.GetHead(tx.DB(), args[1])
	if !found || !condition.allows(e.Expire, at) {
		w.Int(0)
		return
	}
	if until, over := tx.Ends(at); over {
		tx.Lapse(tx.DB(), args[1])
		tx.Tell(tx.DB(), args[1], keyspace.Deleted)
	} else {
		tx.SetExpire(tx.DB(), args[1], until)
		tx.Tell(tx.DB(), args[1], eventExpire)
	}
	w.Int(1)
}

// deadlineArg parses a TTL or timestamp and returns it as a steady time. Unlike expiryArg, it accepts zero and
// negative values. On failure it writes the error and returns false.
func deadlineArg(w reply.Writer, arg []byte, unit expiryUnit, c clock, name string) (at int64, ok bool) {
	at, ok = intArg(w, arg)
	if !ok {
		return 0, false
	}
	if unit.seconds {
		if at > math.MaxInt64/1000 || at < math.MinInt64/1000 {
			w.Error(invalidExpire(name))
			return 0, false
		}
		at *= 1000
	}
	if unit.absolute {
		return c.stored(at), true
	}
	if at, ok = value.AddInts(at, c.now); !ok {
		w.Error(invalidExpire(name))
		return 0, false
	}
	return at, true
}

// expireCondition holds the options NX, XX, GT and LT, which restrict when a TTL may be changed. A key without a TTL
// counts as expiring last.
type expireCondition struct {
	nx bool // only if there is no TTL
	xx bool // only if there is a TTL
	gt bool // only if the new expiry is later
	lt bool // only if the new expiry is earlier
}

// parseExpireCondition parses the options of EXPIRE and rejects incompatible ones. On failure it writes the error and
// returns false.
func parseExpireCondition(args [][]byte, w reply.Writer) (c expireCondition, ok bool) {
	for _, arg := range args {
		switch {
		case isWord(arg, "NX"):
			c.nx = true
		case isWord(arg, "XX"):
			c.xx = true
		case isWord(arg, "GT"):
			c.gt = true
		case isWord(arg, "LT"):
			c.lt = true
		default:
			w.Error("ERR Unsupported option " + sanitizeForError(arg))
			return c, false
		}
	}
	if c.nx && (c.xx || c.gt || c.lt) {
		w.Error("ERR NX and XX, GT or LT options at the same time are not compatible")
		return c, false
	}
	if c.gt && c.lt {
		w.Error("ERR GT and LT options at the same time are not compatible")
		return c, false
	}
	return c, true
}

// allows reports whether the expiry may change from present (0 for none) to next.
func (c expireCondition) allows(present, next int64) bool {
	never := present == 0
	switch {
	case c.nx && !never, c.xx && never:
		return false
	case c.gt && (never || next <= present):
		return false
	case c.lt && !never && next >= present:
		return false
	}
	return true
}

func persist(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	e, found := tx.GetHead(tx.DB(), args[1])
	if !found || e.Expire == 0 {
		w.Int(0)
		return
	}
	tx.SetExpire(tx.DB(), args[1], 0)
	w.Int(1)
}

func ttl(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyKeyExpiry(tx, args[1], w, expiryUnit{seconds: true})
}

func pTTL(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyKeyExpiry(tx, args[1], w, expiryUnit{})
}

func expireTime(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyKeyExpiry(tx, args[1], w, expiryUnit{seconds: true, absolute: true})
}

func pExpireTime(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyKeyExpiry(tx, args[1], w, expiryUnit{absolute: true})
}

// replyKeyExpiry implements TTL, EXPIRETIME and their variants. It replies -2 if the key does not exist, and -1 if it
// has no TTL. Seconds are rounded to the nearest.
func replyKeyExpiry(tx *keyspace.Tx, key []byte, w reply.Writer, unit expiryUnit) {
	e, found := tx.PeekHead(tx.DB(), key)
	switch {
	case !found:
		w.Int(-2)
		return
	case e.Expire == 0:
		w.Int(-1)
		return
	}
	at := tx.Date(e.Expire)
	if !unit.absolute {
		at = max(0, e.Expire-tx.Now())
	}
	if unit.seconds {
		at = at/1000 + (at%1000+500)/1000
	}
	w.Int(at)
}

// deleteExpired implements LARDER.EXPIRE. It removes the named keys, or their hash fields, if they have expired, and
// replies with the number of keys removed. A key whose TTL was extended after the command was proposed survives.
func deleteExpired(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	before := tx.MaxLen(tx.DB())
	for _, key := range args[1:] {
		if tx.Owns(key) {
			tx.Expire(tx.DB(), key)
			tx.RecordChanges()
		}
	}
	w.Int(before - tx.MaxLen(tx.DB()))
}
