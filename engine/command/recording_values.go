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

var (
	errReplaced   = errors.New("the data was replaced by a leader's, or a script was undone")
	errSlotsLeave = errors.New("keys are moving to another shard")
)

// Names of frequently recorded commands.
var (
	unlinkName = []byte("UNLINK")
	hDelName   = []byte("HDEL")
	sRemName   = []byte("SREM")
)

// maxEffectElements limits the number of members or entries in one recorded command.
const maxEffectElements = 1000

func decimal[N int | int64 | uint64](n N) []byte { return strconv.AppendInt(nil, int64(n), 10) }

// readKey returns the current entry at key, and a read-only transaction for reading its value. That transaction treats
// no key as expired. Call endRead afterwards.
func (r *Recording) readKey(db int, key []byte) (tx *keyspace.Tx, e keyspace.Entry, exists bool) {
	r.reader.Begin(r.keys, keyspace.Riding, db, 0, 0)
	e, exists = r.reader.Peek(db, key)
	return &r.reader, e, exists
}

// endRead ends a read that readKey began. If err is not nil or the read failed, the recording is lost.
func (r *Recording) endRead(err error) {
	if err = errors.Join(err, r.reader.Err()); err != nil {
		r.to.Lost(err)
	}
}

// recordValues records the current values of the changed keys.
func (r *Recording) recordValues() { r.drainChanged(r.recordValue) }

// recordValue records the current value and TTL of key: as SET for a string, RESTORE for other types, and UNLINK if it
// is gone. Field and member TTLs follow as separate commands.
func (r *Recording) recordValue(db int, key []byte) {
	tx, e, exists := r.readKey(db, key)
	var err error
	tx.Guard(func() { err = r.recordEntry(tx, db, key, e, exists) })
	r.endRead(err)
}

// recordEntry implements recordValue for the results of readKey.
func (r *Recording) recordEntry(tx *keyspace.Tx, db int, key []byte, e keyspace.Entry, exists bool) error {
	switch {
	case !exists:
		r.effect(db, unlinkName, key)
	case e.Kind == value.String && e.Expire != 0:
		r.effect(db, []byte("SET"), key, tx.Whole(db, key, e), []byte("PXAT"), decimal(r.reader.Date(e.Expire)))
	case e.Kind == value.String:
		r.effect(db, []byte("SET"), key, tx.Whole(db, key, e))
	default:
		o := objectAt(tx, db, key, e)
		timed := o.Timed
		o.Timed = nil
		var err error
		if r.payload, err = rdb.AppendOldDump(r.payload[:0], o); err != nil {
			return err
		}
		r.effect(db, []byte("RESTORE"), key, decimal(r.reader.Date(e.Expire)), r.payload, []byte("REPLACE"), []byte("ABSTTL"))
		if cap(r.payload) > maxRetainedPayload {
			r.payload = nil
		}
		if timed != nil {
			for f := range timed {
				r.recordElementTTL(db, o.Kind, key, f.Name, f.Deadline)
			}
		}
	}
	return nil
}

// maxResentFilterBytes is the size up to which a filter or sketch is sent whole after each change.
const maxResentFilterBytes = 4 << 10

// filterRecordMode returns the mode for a command that is about to change a few bytes of a filter or sketch. A command
// that creates the filter is never recorded verbatim, because Redis would size the filter by its own configuration.
func (r *Recording) filterRecordMode(db int, key []byte, now int64) recordMode {
	_, e, exists := r.readKey(db, key)
	r.endRead(nil)
	if exists && (e.Expire == 0 || e.Expire > now) && (e.Long() || len(e.Value) > maxResentFilterBytes) {
		return verbatim
	}
	return byValue
}

// incrementCapture wraps the reply writer of CMS.INCRBY to capture which increments succeeded.
type incrementCapture struct {
	reply.Writer
	recording *Recording
}

// Int records that an increment succeeded, and passes the count on.
func (w incrementCapture) Int(n int64) {
	w.recording.incrementOK = append(w.recording.incrementOK, true)
	w.Writer.Int(n)
}

// Error records that an increment failed, and passes the error on.
func (w incrementCapture) Error(text string) {
	w.recording.incrementOK = append(w.recording.incrementOK, false)
	w.Writer.Error(text)
}

// recordIncrements records the increments of CMS.INCRBY that succeeded. The failed ones are omitted, because Redis
// before 8.12 would saturate the counter instead. Redis rejects negative increments, so after one of those the whole
// sketch is sent.
func (r *Recording) recordIncrements(db int, args [][]byte) {
	sent := [][]byte{args[0], args[1]}
	for i, ok := range r.incrementOK {
		item, by := args[2+2*i], args[3+2*i]
		switch {
		case !ok:
		case by[0] == '-':
			r.recordValues()
			return
		default:
			sent = append(sent, item, by)
		}
	}
	r.effect(db, sent...)
}

// maxRetainedPayload is the maximum capacity of a payload buffer that is kept for reuse.
const maxRetainedPayload = 64 << 10

// recordKeyTTLs records the current expiry of each changed key.
func (r *Recording) recordKeyTTLs() {
	r.drainChanged(func(db int, key []byte) {
		switch _, e, exists := r.readKey(db, key); {
		case !exists:
			r.effect(db, unlinkName, key)
		case e.Expire != 0:
			r.effect(db, []byte("PEXPIREAT"), key, decimal(r.reader.Date(e.Expire)))
		default:
			r.effect(db, []byte("PERSIST"), key)
		}
		r.endRead(nil)
	})
}

// TimeField is a script that sets the expiry of a hash field. It does nothing on a server without field TTLs, such as
// Redis 7.0. ARGV is the field and the expiry in Unix milliseconds. TimeMember is the equivalent for a set member,
// which needs Redis 8.12.
const (
	TimeField  = "redis.pcall('HPEXPIREAT',KEYS[1],ARGV[2],'FIELDS',1,ARGV[1])"
	TimeMember = "redis.pcall('SPEXPIREAT',KEYS[1],ARGV[2],'MEMBERS',1,ARGV[1])"
)

// PartDeadline returns a command that sets the expiry of a hash field or set member to at, in Unix milliseconds. The
// command is a no-op on a Redis without such TTLs.
func PartDeadline(kind value.Kind, key, part []byte, at int64) [][]byte {
	script := TimeField
	if kind == value.Set {
		script = TimeMember
	}
	return [][]byte{[]byte("EVAL"), []byte(script), []byte("1"), key, part, decimal(at)}
}

// recordElementTTL records the expiry of a hash field or set member, unless at is 0.
func (r *Recording) recordElementTTL(db int, kind value.Kind, key, part []byte, at int64) {
	if at != 0 {
		r.effect(db, PartDeadline(kind, key, part, at)...)
	}
}

// recordVerbatimOrUnlink records an HDEL or SREM, or UNLINK if it deleted the key. Removing the last live field deletes
// the key here, but the replica may still hold expired fields.
func (r *Recording) recordVerbatimOrUnlink(db int, args [][]byte) {
	if !r.recordIfDeleted(db, args[1]) {
		r.effect(db, Unlogged(args)...)
	}
}

// recordIfDeleted records UNLINK and returns true if key no longer exists.
func (r *Recording) recordIfDeleted(db int, key []byte) bool {
	_, _, exists := r.readKey(db, key)
	r.endRead(nil)
	if !exists {
		r.effect(db, unlinkName, key)
	}
	return !exists
}

// recordFields records the current value and TTL, or the absence, of the given hash fields.
func (r *Recording) recordFields(db int, key []byte, fields [][]byte) {
	tx, _, exists := r.readKey(db, key)
	if !exists {
		r.effect(db, unlinkName, key)
		r.endRead(nil)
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
		r.recordElementTTL(db, value.Hash, key, field, tx.Date(at))
	}
	r.endRead(nil)
}

// recordMembers records the presence and TTL of the given set members. SADD does not clear a member's TTL on Redis, so
// a member without one is persisted explicitly.
func (r *Recording) recordMembers(db int, key []byte, members [][]byte) {
	tx, _, exists := r.readKey(db, key)
	if !exists {
		r.effect(db, unlinkName, key)
		r.endRead(nil)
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
			r.effect(db, []byte("EVAL"), []byte(sPersistScript), []byte("1"), key, m)
		}
		r.recordElementTTL(db, value.Set, key, m, tx.Date(at))
	}
	r.endRead(nil)
}

// sPersistScript is like TimeMember, but removes the member's TTL.
const sPersistScript = "redis.pcall('SPERSIST',KEYS[1],'MEMBERS',1,ARGV[1])"

// elementsAfterKeyword returns the names that follow word (FIELDS or MEMBERS) and its count. The command must have
// succeeded, so that the clause is known to be present.
func elementsAfterKeyword(args [][]byte, word string) (fields [][]byte) {
	step := 1
	if isWord(args[0], "HSETEX") {
		step = 2
	}
	const options = 2 // skip the key, which may itself be named like the keyword
	from := options + slices.IndexFunc(args[options:], func(a []byte) bool { return isWord(a, word) }) + 2
	for i := from; i < len(args); i += step {
		fields = append(fields, args[i])
	}
	return fields
}

// recordPopped records the members that SPOP removed as SREM, or UNLINK if the set is gone.
func (r *Recording) recordPopped(db int, key []byte) {
	if _, _, exists := r.readKey(db, key); !exists {
		r.effect(db, unlinkName, key)
		return
	}
	for some := range slices.Chunk(r.popped, maxEffectElements) {
		r.effect(db, append([][]byte{sRemName, key}, some...)...)
	}
}

// recordLibraries records a flush and reload of all function libraries. They are few and rarely change.
func (r *Recording) recordLibraries(all *keyspace.Libraries) {
	r.effect(0, []byte("FUNCTION"), []byte("FLUSH"), []byte("SYNC"))
	for _, l := range all.All() {
		r.effect(0, []byte("FUNCTION"), []byte("LOAD"), l.Source)
	}
}
