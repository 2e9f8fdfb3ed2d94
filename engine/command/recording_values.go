package command

import (
	"errors"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

var errReplaced = errors.New("the data was replaced by a leader's")

// The names of commands that are told often.
var (
	unlinkName = []byte("UNLINK")
	hDelName   = []byte("HDEL")
	sRemName   = []byte("SREM")
)

// membersAtOnce is how many members or entries one command names at most.
const membersAtOnce = 1000

func decimal[N int | int64 | uint64](n N) []byte { return strconv.AppendInt(nil, int64(n), 10) }

// look is what a key holds by now, with a transaction that reads it. That one changes nothing, and nothing is due for it.
func (r *Recording) look(db int, key []byte) (tx *keyspace.Tx, e keyspace.Entry, there bool) {
	r.at.Begin(r.keys, keyspace.Riding, db, 0, 0)
	e, there = r.at.Peek(db, key)
	return &r.at, e, there
}

// looked ends a read of the state. If that failed, the recording fails.
func (r *Recording) looked(err error) {
	if err = errors.Join(err, r.at.Err()); err != nil {
		r.to.Lost(err)
	}
}

// tellValues tells what the changed keys hold.
func (r *Recording) tellValues() { r.eachChanged(r.tellValue) }

func (r *Recording) tellValue(db int, key []byte) {
	tx, e, there := r.look(db, key)
	switch {
	case !there:
		r.effect(db, unlinkName, key)
	case e.Kind == value.String && e.Expire != 0:
		r.effect(db, []byte("SET"), key, tx.Whole(db, key, e), []byte("PXAT"), decimal(e.Expire))
	case e.Kind == value.String:
		r.effect(db, []byte("SET"), key, tx.Whole(db, key, e))
	default:
		o := objectUnder(tx, db, key, e)
		timed := o.Timed
		o.Timed = nil
		var err error
		if r.payload, err = rdb.AppendOldDump(r.payload[:0], o); err != nil {
			r.looked(err)
			return
		}
		r.effect(db, []byte("RESTORE"), key, decimal(e.Expire), r.payload, []byte("REPLACE"), []byte("ABSTTL"))
		if cap(r.payload) > keptPayload {
			r.payload = nil
		}
		if timed != nil {
			for f := range timed {
				r.tellDeadline(db, o.Kind, key, f.Name, f.Deadline)
			}
		}
	}
	r.looked(nil)
}

// largeFilter is the size up to which a filter or sketch is sent whole after each change, bytes.
const largeFilter = 4 << 10

// wordingOfFilter is the wording of a command that is about to change a few bytes of a filter or sketch. One that creates the filter is never
// verbatim: a Redis would choose the size by its own directives.
func (r *Recording) wordingOfFilter(db int, key []byte, now int64) wording {
	_, e, there := r.look(db, key)
	r.looked(nil)
	if there && (e.Expire == 0 || e.Expire > now) && (e.Long() || len(e.Value) > largeFilter) {
		return verbatim
	}
	return byValue
}

// counted notes which increments of CMS.INCRBY have succeeded.
type counted struct {
	reply.Writer
	recording *Recording
}

func (w counted) Int(n int64) {
	w.recording.counted = append(w.recording.counted, true)
	w.Writer.Int(n)
}

func (w counted) Error(text string) {
	w.recording.counted = append(w.recording.counted, false)
	w.Writer.Error(text)
}

// tellCounts sends the increments that have succeeded: Redis before 8.12 would count one that overflows up to the limit of a cell. It refuses
// negative increments, so after one of them the whole sketch is sent.
func (r *Recording) tellCounts(db int, args [][]byte) {
	sent := [][]byte{args[0], args[1]}
	for i, ok := range r.counted {
		item, by := args[2+2*i], args[3+2*i]
		switch {
		case !ok:
		case by[0] == '-':
			r.tellValues()
			return
		default:
			sent = append(sent, item, by)
		}
	}
	r.effect(db, sent...)
}

// keptPayload is how large a buffer may be that is kept for the next value.
const keptPayload = 64 << 10

// tellDeadlines tells when the changed keys end.
func (r *Recording) tellDeadlines() {
	r.eachChanged(func(db int, key []byte) {
		switch _, e, there := r.look(db, key); {
		case !there:
			r.effect(db, unlinkName, key)
		case e.Expire != 0:
			r.effect(db, []byte("PEXPIREAT"), key, decimal(e.Expire))
		default:
			r.effect(db, []byte("PERSIST"), key)
		}
		r.looked(nil)
	})
}

// TimeField is a script that gives a field of a hash its deadline, where the server knows such: Redis 7.0 does not, and leaves the field as it
// is. ARGV is the field and the deadline in Unix milliseconds. TimeMember does so for a member of a set, which Redis knows since 8.12.
const (
	TimeField  = "redis.pcall('HPEXPIREAT',KEYS[1],ARGV[2],'FIELDS',1,ARGV[1])"
	TimeMember = "redis.pcall('SPEXPIREAT',KEYS[1],ARGV[2],'MEMBERS',1,ARGV[1])"
)

// PartDeadline is the command that gives a field of a hash, or a member of a set, its deadline, in Unix milliseconds, on a Redis that may not
// know such deadlines.
func PartDeadline(kind value.Kind, key, part []byte, at int64) [][]byte {
	script := TimeField
	if kind == value.Set {
		script = TimeMember
	}
	return [][]byte{[]byte("EVAL"), []byte(script), []byte("1"), key, part, decimal(at)}
}

func (r *Recording) tellDeadline(db int, kind value.Kind, key, part []byte, at int64) {
	if at != 0 {
		r.effect(db, PartDeadline(kind, key, part, at)...)
	}
}

// tellIfThere tells an HDEL or SREM. Without the last living field a hash is gone, but a replica still has those that had ended.
func (r *Recording) tellIfThere(db int, args [][]byte) {
	if !r.tellGone(db, args[1]) {
		r.effect(db, Unlogged(args)...)
	}
}

// tellGone tells that key is gone if it is, and says so.
func (r *Recording) tellGone(db int, key []byte) bool {
	_, _, there := r.look(db, key)
	r.looked(nil)
	if !there {
		r.effect(db, unlinkName, key)
	}
	return !there
}

// tellFields tells what has become of some fields.
func (r *Recording) tellFields(db int, key []byte, fields [][]byte) {
	tx, _, there := r.look(db, key)
	if !there {
		r.effect(db, unlinkName, key)
		r.looked(nil)
		return
	}
	h := tx.Hash(db, key)
	for _, field := range fields {
		val, ok := h.Get(field)
		if !ok {
			r.effect(db, hDelName, key, field)
			continue
		}
		r.effect(db, []byte("HSET"), key, field, val)
		at, _ := h.Deadline(field)
		r.tellDeadline(db, value.Hash, key, field, at)
	}
	r.looked(nil)
}

// tellMembers tells what has become of some members. Elsewhere SADD leaves a member's deadline.
func (r *Recording) tellMembers(db int, key []byte, members [][]byte) {
	tx, _, there := r.look(db, key)
	if !there {
		r.effect(db, unlinkName, key)
		r.looked(nil)
		return
	}
	s := tx.Set(db, key)
	for _, m := range members {
		at, ok := s.Deadline(m)
		if !ok {
			r.effect(db, sRemName, key, m)
			continue
		}
		r.effect(db, []byte("SADD"), key, m)
		if at == 0 {
			r.effect(db, []byte("EVAL"), []byte(persistMember), []byte("1"), key, m)
		}
		r.tellDeadline(db, value.Set, key, m, at)
	}
	r.looked(nil)
}

// persistMember is TimeMember for a member that does not end.
const persistMember = "redis.pcall('SPERSIST',KEYS[1],'MEMBERS',1,ARGV[1])"

// namedPartsOf are the fields that stand after FIELDS and their number, or the members after MEMBERS. The command has done something, so they
// are there.
func namedPartsOf(args [][]byte, word string) (fields [][]byte) {
	step := 1
	if isWord(args[0], "HSETEX") {
		step = 2
	}
	const options = 2 // the key before them may have any name
	from := options + slices.IndexFunc(args[options:], func(a []byte) bool { return isWord(a, word) }) + 2
	for i := from; i < len(args); i += step {
		fields = append(fields, args[i])
	}
	return fields
}

// tellRemoved tells which members an SPOP has taken.
func (r *Recording) tellRemoved(db int, key []byte) {
	if _, _, there := r.look(db, key); !there {
		r.effect(db, unlinkName, key)
		return
	}
	for some := range slices.Chunk(r.popped, membersAtOnce) {
		r.effect(db, append([][]byte{sRemName, key}, some...)...)
	}
}

// tellLibraries tells all libraries of functions: they are few, and change seldom.
func (r *Recording) tellLibraries(all *keyspace.Libraries) {
	r.effect(0, []byte("FUNCTION"), []byte("FLUSH"), []byte("SYNC"))
	for _, l := range all.All() {
		r.effect(0, []byte("FUNCTION"), []byte("LOAD"), l.Source)
	}
}
