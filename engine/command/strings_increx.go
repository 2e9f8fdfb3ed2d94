package command

import (
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// incrExOptions are the options of INCREX as they were written, but for the words that stand alone. nil: not given.
type incrExOptions struct {
	byInt, byFloat   []byte
	lower, upper     []byte
	saturate         bool
	expiry           []byte
	unit             expiryUnit
	persist          bool
	onlyUntimed      bool // ENX
	onlyNew, onlyOld bool // NX, XX
}

// parseIncrEx reads what follows INCREX's key; ok is false where the syntax is wrong. Unlike SET's, no option may be repeated.
func parseIncrEx(args [][]byte) (o incrExOptions, ok bool) {
	for len(args) > 0 {
		word := args[0]
		switch {
		case isWord(word, "SATURATE") && !o.saturate:
			o.saturate = true
		case isWord(word, "ENX") && !o.onlyUntimed && !o.persist:
			o.onlyUntimed = true
		case isWord(word, "PERSIST") && !o.persist && !o.onlyUntimed && o.expiry == nil:
			o.persist = true
		case isWord(word, "NX") && !o.onlyNew && !o.onlyOld:
			o.onlyNew = true
		case isWord(word, "XX") && !o.onlyNew && !o.onlyOld:
			o.onlyOld = true
		default:
			if len(args) < 2 || !o.parseValue(word, args[1]) {
				return o, false
			}
			args = args[1:]
		}
		args = args[1:]
	}
	return o, true
}

// parseValue reads an option that has a value.
func (o *incrExOptions) parseValue(word, arg []byte) bool {
	var to *[]byte
	switch {
	case isWord(word, "BYINT") && o.byFloat == nil:
		to = &o.byInt
	case isWord(word, "BYFLOAT") && o.byInt == nil:
		to = &o.byFloat
	case isWord(word, "LBOUND"):
		to = &o.lower
	case isWord(word, "UBOUND"):
		to = &o.upper
	default:
		unit, ok := expiryWord(word)
		if !ok || o.persist {
			return false
		}
		o.unit, to = unit, &o.expiry
	}
	if *to != nil {
		return false
	}
	*to = arg
	return true
}

// sum is a counter before and after its increment, in one of two kinds of numbers.
type sum struct {
	stored, applied []byte // in digits
	integers        bool
	value, by       int64 // the same, if they are integers
	refused         bool  // out of bounds: the value is the old one
}

// incrEx is INCREX key [BYINT increment | BYFLOAT increment] [LBOUND lower] [UBOUND upper] [SATURATE] [EX seconds | PX milliseconds |
// EXAT seconds | PXAT milliseconds | PERSIST] [ENX], with Valkey's [NX | XX].
func incrEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := parseIncrEx(args[2:])
	if !ok {
		increment := incrExOptions{byInt: o.byInt, byFloat: o.byFloat} // Redis checks it before the later options
		if _, wrong := increment.adder(); wrong != "" && tx.Level() >= redis8Checks {
			w.Error(wrong)
			return
		}
		w.Error(reply.Syntax)
		return
	}
	add, wrong := o.adder()
	if wrong == "" && o.onlyUntimed && o.expiry == nil {
		wrong = "ERR ENX flag requires an expiration"
	}
	if wrong != "" {
		w.Error(wrong)
		return
	}
	var expire int64
	if o.expiry != nil {
		if expire, ok = expiryArg(w, o.expiry, o.unit, tx.Now(), "increx"); !ok {
			return
		}
	}
	old, found, ok := lookupShortString(tx, args[1], w)
	if !ok {
		return
	}
	text := old.Value
	if !found {
		text = []byte{'0'}
	}
	s, wrong := add(text, o.onlyNew && found || o.onlyOld && !found)
	if wrong != "" {
		w.Error(wrong)
		return
	}
	if !s.refused {
		o.store(tx, args[1], &s, old, expire)
	}
	w.Array(2)
	if s.integers {
		w.Int(s.value)
		w.Int(s.by)
	} else {
		reply.Decimal(w, s.stored)
		reply.Decimal(w, s.applied)
	}
}

// store keeps the sum, with the time to live that the options say. One that is over removes the key.
func (o *incrExOptions) store(tx *keyspace.Tx, key []byte, s *sum, old keyspace.Entry, expire int64) {
	timed := o.expiry != nil && (!o.onlyUntimed || old.Expire == 0)
	over := false
	if timed {
		expire, over = tx.Ends(expire)
	}
	if over {
		if tx.Delete(tx.DB(), key) {
			tx.Tell(tx.DB(), key, keyspace.Deleted)
		}
		return
	}
	next := keyspace.Entry{Kind: value.String, Value: s.stored, Expire: old.Expire}
	event := eventIncrBy
	if !s.integers {
		next.Enc, event = value.NotInt, eventIncrFloat
	}
	if timed {
		next.Expire = expire
	} else if o.persist {
		next.Expire = 0
	}
	tx.Put(tx.DB(), key, next)
	tx.Tell(tx.DB(), key, event)
	if o.persist && old.Expire != 0 {
		tx.Tell(tx.DB(), key, eventPersist)
	}
	if timed {
		tx.Tell(tx.DB(), key, eventExpire)
	}
}

// adder reads the increment and the bounds, and returns what adds the one to a text within the others. declined says that nothing
// is to be added.
func (o *incrExOptions) adder() (add func(text []byte, declined bool) (sum, string), wrong string) {
	if o.byFloat != nil {
		return o.floatAdder()
	}
	by, lower, upper := int64(1), int64(math.MinInt64), int64(math.MaxInt64)
	for _, x := range []struct {
		arg  []byte
		to   *int64
		name string
	}{{o.byInt, &by, "Increment"}, {o.lower, &lower, "LBOUND"}, {o.upper, &upper, "UBOUND"}} {
		if x.arg == nil {
			continue
		}
		var ok bool
		if *x.to, ok = value.ParseInt(x.arg); !ok {
			return nil, "ERR " + x.name + " is not an integer or out of range"
		}
	}
	if lower > upper {
		return nil, boundsCrossed
	}
	return func(text []byte, declined bool) (s sum, wrong string) {
		old, ok := value.ParseInt(text)
		if !ok {
			return s, reply.NotInteger
		}
		s = sum{integers: true, value: old}
		next, fits := value.AddInts(old, by)
		within := fits && lower <= next && next <= upper
		if s.refused = declined || !within && !o.saturate; s.refused {
			return s, ""
		}
		switch {
		case within:
		case fits && next > upper, !fits && by > 0:
			next = upper
		default:
			next = lower
		}
		s.value, s.by = next, next-old
		if (next < old) != (s.by < 0) {
			return s, "ERR applied increment would overflow"
		}
		s.stored = strconv.AppendInt(nil, next, 10)
		return s, ""
	}, ""
}

const boundsCrossed = "ERR LBOUND can't be greater than UBOUND"

// floatAdder is adder for BYFLOAT.
func (o *incrExOptions) floatAdder() (add func(text []byte, declined bool) (sum, string), wrong string) {
	by, ok := value.ParseLongDouble(o.byFloat)
	if !ok {
		return nil, "ERR Increment is not a valid float"
	}
	if by.IsInf() {
		return nil, "ERR BYFLOAT increment cannot be Infinity"
	}
	upper := value.MaxLongDouble()
	lower := upper.Neg()
	if o.lower != nil {
		if lower, ok = value.ParseLongDouble(o.lower); !ok {
			return nil, "ERR LBOUND is not a valid float"
		}
	}
	if o.upper != nil {
		if upper, ok = value.ParseLongDouble(o.upper); !ok {
			return nil, "ERR UBOUND is not a valid float"
		}
	}
	if lower.Cmp(upper) > 0 {
		return nil, boundsCrossed
	}
	return func(text []byte, declined bool) (s sum, wrong string) {
		old, ok := value.ParseLongDouble(text)
		if !ok {
			return s, reply.NotFloat
		}
		if old.IsInf() {
			return s, "ERR value cannot be Infinity"
		}
		next, fits := old.Add(by)
		within := fits && lower.Cmp(next) <= 0 && next.Cmp(upper) <= 0
		if declined || !within && !o.saturate {
			return sum{refused: true, stored: old.AppendHuman(nil), applied: []byte{'0'}}, ""
		}
		switch {
		case within:
		case fits && next.Cmp(upper) > 0, !fits && by.Sign() > 0:
			next = upper
		default:
			next = lower
		}
		applied, ok := next.Add(old.Neg())
		if !ok {
			return s, "ERR applied increment would be Infinity"
		}
		return sum{stored: next.AppendHuman(nil), applied: applied.AppendHuman(nil)}, ""
	}, ""
}
