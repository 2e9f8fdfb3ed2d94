package command

import (
	"math"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// partCommands are what the commands on deadlines of a hash's fields, and of a set's members, have in common. They differ in words.
type partCommands struct {
	word     string // before the fields or members
	others   *strings.Replacer
	open     func(tx *keyspace.Tx, key []byte, w reply.Writer) (endingParts, bool)
	deleted  keyspace.Event
	timed    keyspace.Event
	persists keyspace.Event
}

// endingParts is a hash, or a set.
type endingParts interface {
	Deadline(part []byte) (at int64, ok bool)
	SetDeadline(part []byte, at int64)
	Delete(part []byte) bool
	Len() int
}

var hashFields = &partCommands{
	word: "FIELDS", deleted: eventHDel, timed: eventHExpire, persists: eventHPersist,
	open: func(tx *keyspace.Tx, key []byte, w reply.Writer) (endingParts, bool) { return openHash(tx, key, w) },
}

// text is a sentence about fields, or about members.
func (p *partCommands) text(msg string) string {
	if p.others == nil {
		return msg
	}
	return p.others.Replace(msg)
}

// expire is HEXPIRE and its kin: name, in lower case, is the command's.
func (p *partCommands) expire(tx *keyspace.Tx, args [][]byte, w reply.Writer, unit expiryUnit, name string) {
	h, ok := p.open(tx, args[1], w)
	if !ok {
		return
	}
	at, ok := fieldDeadlineArg(w, args[2], unit, tx.Now(), name)
	if !ok {
		return
	}
	condition, fields, ok := p.conditional(args[3:], w)
	if !ok {
		return
	}
	w.Array(len(fields))
	until, over := tx.Ends(at)
	deleted, changed := false, false
	for _, field := range fields {
		old, found := h.Deadline(field)
		switch {
		case !found:
			w.Int(noField)
		case !condition.allows(old, at):
			w.Int(conditionNotMet)
		case over:
			deleted = h.Delete(field)
			tx.AddSubkey(field)
			w.Int(fieldDeleted)
		default:
			h.SetDeadline(field, until)
			tx.AddSubkey(field)
			changed = true
			w.Int(deadlineSet)
		}
	}
	p.tell(tx, args[1], h, deleted, changed, p.timed)
}

// tell tells that fields were deleted since their time had come already, or else that e is what became of them.
func (p *partCommands) tell(tx *keyspace.Tx, key []byte, h endingParts, deleted, changed bool, e keyspace.Event) {
	if deleted {
		tx.Tell(tx.DB(), key, p.deleted)
	}
	if changed {
		tx.Tell(tx.DB(), key, e)
	}
	if deleted && h.Len() == 0 {
		tx.Tell(tx.DB(), key, keyspace.Deleted)
	}
}

// conditional reads what follows the time to live: a condition and the fields, in any order. Where it is wrong, it answers the error
// and returns false.
func (p *partCommands) conditional(args [][]byte, w reply.Writer) (c expireCondition, fields [][]byte, ok bool) {
	for i := 0; i < len(args); i++ {
		switch {
		case isWord(args[i], "NX"):
			c.nx = true
		case isWord(args[i], "XX"):
			c.xx = true
		case isWord(args[i], "GT"):
			c.gt = true
		case isWord(args[i], "LT"):
			c.lt = true
		case !isWord(args[i], p.word):
			w.Error(unknownArgument + string(args[i]))
			return c, nil, false
		case fields != nil:
			w.Error(p.text(fieldsTwice))
			return c, nil, false
		case i+2 >= len(args):
			w.Error(p.text("ERR FIELDS requires at least numfields and one field argument"))
			return c, nil, false
		default:
			n, ok := countArg(w, args[i+1], math.MaxInt32, p.text(numFieldsIsWrong))
			if !ok {
				return c, nil, false
			}
			if n > len(args)-i-2 {
				w.Error(p.text(tooFewFields))
				return c, nil, false
			}
			fields = args[i+2 : i+2+n]
			i += 1 + n
		}
	}
	switch {
	case fields == nil:
		w.Error(p.text(fieldsMissing))
		return c, nil, false
	case c.several():
		w.Error("ERR Multiple condition flags specified")
		return c, nil, false
	}
	return c, fields, true
}

// all reads FIELDS, the number of fields, and them, which are all that there is. Where it is wrong, it answers the error and returns
// false.
func (p *partCommands) all(args [][]byte, w reply.Writer) (fields [][]byte, ok bool) {
	if !isWord(args[0], p.word) {
		w.Error(p.text(fieldsNotThere))
		return nil, false
	}
	n, ok := countArg(w, args[1], math.MaxInt64, p.text(numberOfFields))
	if ok && n != len(args)-2 {
		w.Error(p.text(fieldsMustMatch))
		return nil, false
	}
	return args[2:], ok
}

// each answers for each field what of says of its deadline, if it is there and has one. Where the command is wrong, it answers the error and
// returns nil.
func (p *partCommands) each(tx *keyspace.Tx, args [][]byte, w reply.Writer, of func(h endingParts, field []byte, at int64) int64) endingParts {
	h, ok := p.open(tx, args[1], w)
	if !ok {
		return nil
	}
	fields, ok := p.all(args[2:], w)
	if !ok {
		return nil
	}
	w.Array(len(fields))
	for _, field := range fields {
		switch at, found := h.Deadline(field); {
		case !found:
			w.Int(noField)
		case at == 0:
			w.Int(noDeadline)
		default:
			w.Int(of(h, field, at))
		}
	}
	return h
}

// deadlines answers when each field ends. Seconds are rounded up.
func (p *partCommands) deadlines(tx *keyspace.Tx, args [][]byte, w reply.Writer, unit expiryUnit) {
	p.each(tx, args, w, func(_ endingParts, _ []byte, at int64) int64 {
		if !unit.absolute {
			at = max(at-tx.Now(), 0) // a read may see a field just after its end
		}
		if unit.seconds {
			at = (at + 999) / 1000
		}
		return at
	})
}

// persist is HPERSIST.
func (p *partCommands) persist(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	changed := false
	h := p.each(tx, args, w, func(h endingParts, field []byte, _ int64) int64 {
		h.SetDeadline(field, 0)
		tx.AddSubkey(field)
		changed = true
		return deadlineRemoved
	})
	if changed {
		p.tell(tx, args[1], h, false, changed, p.persists)
	}
}
