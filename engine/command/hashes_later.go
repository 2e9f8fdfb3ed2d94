package command

import (
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// The commands on several fields at once that came with Redis 8.
var laterHashCommands = []Command{
	{
		Name: "HGETDEL", Arity: -5, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: hGetDel,
		Group: "hash", Since: "8.0.0", Summary: "Returns the values of fields of a hash, and removes the fields.",
		Syntax: "key " + fieldsSyntax, Complexity: "O(M*log(N))",
	},
	{
		Name: "HGETEX", Arity: -5, Flags: Write | Fast, Keys: oneKey(RW | Access | Update), Do: hGetEx,
		Group: "hash", Since: "8.0.0", Summary: "Returns the values of fields of a hash, and sets or removes their time to live.",
		Syntax: "key [expiration{" + fieldExpiry + "|PERSIST}] " + fieldsSyntax, Complexity: "O(M*log(N))",
	},
	{
		Name: "HSETEX", Arity: -6, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Update), Do: hSetEx,
		Group: "hash", Since: "8.0.0", Summary: "Stores fields of a hash with one time to live, unless a condition on them fails.",
		Syntax:     "key [condition{FNX|FXX}] [expiration{" + fieldExpiry + "|KEEPTTL}] FIELDS fields(numfields:integer data(field value)...)",
		Complexity: "O(M*log(N))",
	},
}

const fieldExpiry = "EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds"

func hGetDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	fields, ok := hashFields.all(args[2:], w)
	if !ok {
		return
	}
	w.Array(len(fields))
	deleted := false
	for _, field := range fields {
		replyField(h, field, w)
		if h.Delete(field) {
			deleted = true
			tx.AddSubkey(field)
		}
	}
	hashFields.tell(tx, args[1], h, deleted, false, keyspace.Event{})
}

// fieldOptions are those of HGETEX and HSETEX.
type fieldOptions struct {
	fields  [][]byte // with HSETEX each with its value
	timed   bool     // one of the following was given
	at      int64    // the deadline; 0: none
	persist bool     // it goes
	keep    bool     // it stays
	fnx     bool     // only if none of the fields is there
	fxx     bool     // only if all are
}

// options reads the options, which may stand in any order, and fields that have each so many arguments: 2 for HSETEX. Where they
// are wrong, it answers the error in the name of command (lower case) and returns false.
func (p *partCommands) options(now int64, args [][]byte, each int, w reply.Writer, command string) (o fieldOptions, ok bool) {
	fail := func(msg string) (fieldOptions, bool) {
		w.Error(msg)
		return o, false
	}
	stores := each == 2 || p == setMembers
	for i := 0; i < len(args); i++ {
		unit, timed := fieldExpiryUnit(args[i])
		persist, keep := !stores && isWord(args[i], "PERSIST"), stores && isWord(args[i], "KEEPTTL")
		fnx, fxx := stores && isWord(args[i], p.text("FNX")), stores && isWord(args[i], p.text("FXX"))
		switch {
		case isWord(args[i], p.word):
			if o.fields != nil {
				return fail(p.text(fieldsTwice))
			}
			if i+1 == len(args) {
				return fail("ERR wrong number of arguments for '" + command + "' command")
			}
			n, ok := countArg(w, args[i+1], math.MaxInt32, p.text("ERR invalid number of fields"))
			if !ok {
				return o, false
			}
			if n > (len(args)-i-2)/each {
				return fail(tooFewFields)
			}
			o.fields = args[i+2 : i+2+n*each]
			i += 1 + n*each
		case (timed || persist || keep) && o.timed && stores:
			return fail("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified")
		case (timed || persist || keep) && o.timed:
			return fail("ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified")
		case persist || keep:
			o.timed, o.persist, o.keep = true, persist, keep
		case timed:
			if i++; i == len(args) {
				return fail("ERR missing expire time")
			}
			if o.at, ok = fieldDeadlineArg(w, args[i], unit, now, command); !ok {
				return o, false
			}
			o.timed = true
		case (fnx || fxx) && (o.fnx || o.fxx):
			return fail(p.text("ERR Only one of FXX or FNX arguments can be specified"))
		case fnx || fxx:
			o.fnx, o.fxx = fnx, fxx
		default:
			return fail(unknownArgument + string(args[i]))
		}
	}
	if o.fields == nil {
		return fail(p.text(fieldsMissing))
	}
	return o, true
}

// ends is Tx.Ends for the deadline that the options give; without one it is 0.
func (o *fieldOptions) ends(tx *keyspace.Tx) (until int64, over bool) {
	if !o.timed || o.persist || o.keep {
		return 0, false
	}
	return tx.Ends(o.at)
}

// fieldExpiryUnit says whether an argument is a word before a time to live, and how that is written.
func fieldExpiryUnit(arg []byte) (unit expiryUnit, ok bool) {
	switch {
	case isWord(arg, "EX"):
		return expiryUnit{seconds: true}, true
	case isWord(arg, "PX"):
		return expiryUnit{}, true
	case isWord(arg, "EXAT"):
		return expiryUnit{seconds: true, absolute: true}, true
	case isWord(arg, "PXAT"):
		return expiryUnit{absolute: true}, true
	}
	return unit, false
}

func hGetEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	o, ok := hashFields.options(tx.Now(), args[2:], 1, w, "hgetex")
	if !ok {
		return
	}
	w.Array(len(o.fields))
	until, over := o.ends(tx)
	deleted, changed := false, false
	for _, field := range o.fields {
		replyField(h, field, w)
		if !o.timed {
			continue
		}
		old, found := h.Deadline(field)
		switch {
		case !found || o.persist && old == 0:
		case over:
			deleted = h.Delete(field)
			tx.AddSubkey(field)
		default:
			h.SetDeadline(field, until)
			tx.AddSubkey(field)
			changed = true
		}
	}
	event := eventHExpire
	if o.persist {
		event = eventHPersist
	}
	hashFields.tell(tx, args[1], h, deleted, changed, event)
}

func hSetEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := hashFields.options(tx.Now(), args[2:], 2, w, "hsetex")
	if !ok {
		return
	}
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	if !o.allows(h) {
		w.Int(0)
		return
	}
	until, over := o.ends(tx)
	for i := 0; i < len(o.fields); i += 2 {
		switch field, val := o.fields[i], o.fields[i+1]; {
		case o.keep:
			h.Update(field, val)
		case o.timed && !over:
			h.SetUntil(field, val, until)
		default:
			h.Set(field, val)
		}
	}
	addFieldsOfPairs(tx, o.fields)
	tx.Tell(tx.DB(), args[1], eventHSet)
	addFieldsOfPairs(tx, o.fields) // for the event of their TTL
	for i := 0; over && i < len(o.fields); i += 2 {
		h.Delete(o.fields[i])
	}
	hashFields.tell(tx, args[1], h, over, o.timed && !o.keep && !over, eventHExpire)
	w.Int(1)
}

// allows says whether HSETEX may store the fields.
func (o *fieldOptions) allows(h *collection.Hash) bool {
	for i := 0; (o.fnx || o.fxx) && i < len(o.fields); i += 2 {
		if _, found := h.Get(o.fields[i]); found != o.fxx {
			return false
		}
	}
	return true
}
