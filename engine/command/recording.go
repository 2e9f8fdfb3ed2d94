package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// Effects takes what the commands of the log have done, as commands for a Redis that had the same data before. It is called by Apply, under
// the key space's lock: it waits for nothing.
type Effects interface {
	// Effect is the next command, for a database. Its arguments are good until it returns.
	Effect(db int, args ...[]byte)
	// Applied says that a command of the log is over: the effects since the last call belong together.
	Applied()
	// Lost says that what comes from now on makes no sense any more, and why.
	Lost(why error)
}

// Recording describes the log's effects as commands for a Redis. The effect of a command depends on the state, and may be another one
// there: a key had expired, a member was drawn at random, a condition is unknown there. So there are three kinds of commands:
//
//   - a command that does the same there, as it was given: what changes a part of a large value has to be one of these
//   - a command that says what came out for the part that was named: a field, a time to live, an entry of a stream
//   - for all others, what the keys that have changed hold now
//
// A key that was removed since its time had come is removed there first, as a replica of Redis does not do that by itself. Scripts and
// transactions are what their commands did.
//
// It implements keyspace.Recorder.
type Recording struct {
	keys *keyspace.Keyspace
	to   Effects

	depth   int          // of commands that run: scripts and transactions have others within
	some    bool         // there are effects since the last end
	fields  bool         // fields have ended, and their hash is about to be told as reaped
	changed []changedKey // by the command that runs, and not told yet
	names   []byte       // of these
	popped  [][]byte     // members that SPOP has removed
	counted []bool       // for each item of CMS.INCRBY, whether its increment has succeeded
	at      keyspace.Tx  // looks at what the command has left
	payload []byte
}

// changedKey is a key with its name among the recording's names.
type changedKey struct{ db, from, to int }

// eachChanged calls tell for each key that the command has changed, and forgets them.
func (r *Recording) eachChanged(tell func(db int, key []byte)) {
	for _, k := range r.changed {
		tell(k.db, r.names[k.from:k.to])
	}
	r.changed, r.names = r.changed[:0], r.names[:0]
}

// NewRecording is a recording that begins when it observes the key space.
func NewRecording(keys *keyspace.Keyspace, to Effects) *Recording {
	return &Recording{keys: keys, to: to}
}

// recordingOf is the recording that the command of tx is told to; nil: there is none.
func recordingOf(tx *keyspace.Tx) *Recording {
	r, _ := tx.Recorder().(*Recording)
	return r
}

// wording is how a command's effect is put into words.
type wording uint8

const (
	byValue        wording = iota // what the changed keys hold
	verbatim                      // the command itself
	byDeadline                    // the keys' times to live
	byField                       // the field that the command names
	byFields                      // the fields after FIELDS and their number
	byMembers                     // the members that are gone
	byNamedMembers                // the members after MEMBERS and their number
	whileThere                    // the command itself, unless the key is gone
	thenGone                      // the command itself, and that its first key is gone if it is
	byEntry                       // the stream's last entry
	byLength                      // the stream's length
	whileLarge                    // the command itself if its key held a large filter or sketch before, else byValue
	byCounts                      // the increments of a sketch that were not refused
	byHandler                     // the handler has said it
)

// wordings are the commands that are not told by value. Redis 7.0 knows all of those that are verbatim, and does the same.
var wordings = map[string]wording{
	"APPEND": verbatim, "SETRANGE": verbatim, "SETBIT": verbatim, "BITFIELD": verbatim,
	"COPY": verbatim, "MOVE": verbatim, "RENAME": verbatim, "RENAMENX": verbatim, internal + "COPY": verbatim, internal + "MOVE": verbatim,
	"LPUSH": verbatim, "LPUSHX": verbatim, "RPUSH": verbatim, "RPUSHX": verbatim, "LPOP": verbatim, "RPOP": verbatim, "LMPOP": verbatim,
	"LSET": verbatim, "LTRIM": verbatim, "LREM": verbatim, "LINSERT": verbatim, "LMOVE": verbatim, "RPOPLPUSH": verbatim,
	"SADD": verbatim, "SREM": whileThere, "SMOVE": thenGone, "SPOP": byMembers,
	"SADDEX": byNamedMembers, "SEXPIRE": byNamedMembers, "SEXPIREAT": byNamedMembers, "SPEXPIRE": byNamedMembers, "SPEXPIREAT": byNamedMembers,
	"SPERSIST": byNamedMembers,
	"ZADD":     verbatim, "ZINCRBY": verbatim, "ZREM": verbatim, "ZREMRANGEBYLEX": verbatim, "ZREMRANGEBYRANK": verbatim, "ZREMRANGEBYSCORE": verbatim,
	"ZPOPMIN": verbatim, "ZPOPMAX": verbatim, "ZMPOP": verbatim, "GEOADD": verbatim,
	"HSET": verbatim, "HMSET": verbatim, "HDEL": whileThere,
	"HSETNX": byField, "HINCRBY": byField, "HINCRBYFLOAT": byField, "HSETEX": byFields, "HGETEX": byFields, "HGETDEL": byFields,
	"HEXPIRE": byFields, "HEXPIREAT": byFields, "HPEXPIRE": byFields, "HPEXPIREAT": byFields, "HPERSIST": byFields,
	"EXPIRE": byDeadline, "EXPIREAT": byDeadline, "PEXPIRE": byDeadline, "PEXPIREAT": byDeadline, "PERSIST": byDeadline, "GETEX": byDeadline,
	"XADD": byEntry, "XTRIM": byLength, "XDEL": verbatim, "XSETID": verbatim, "XACK": verbatim,
	"LMOVEM": byHandler, "BLMOVEM": byHandler, "ZMOVE": byHandler, "BZMOVE": byHandler, "ZMOVEMEMBER": byHandler, "XNACK": byHandler, "XCFGSET": byHandler,
	"XREADGROUP": byHandler, "XCLAIM": byHandler, "XAUTOCLAIM": byHandler,
	"BF.ADD": whileLarge, "BF.MADD": whileLarge, "BF.INSERT": whileLarge, "BF.LOADCHUNK": whileLarge, "CMS.INCRBY": whileLarge,
	"CF.ADD": whileLarge, "CF.ADDNX": whileLarge, "CF.INSERT": whileLarge, "CF.INSERTNX": whileLarge, "CF.DEL": whileLarge, "CF.LOADCHUNK": whileLarge,
}

func (c *Command) wording(args [][]byte) wording {
	if isWord(args[0], "XGROUP") { // its subcommands have names that others have, too
		return verbatim
	}
	if isWord(args[0], "BLESS") {
		return byHandler
	}
	if movesWithin(c.Name, args) {
		return byValue
	}
	return wordings[c.Name]
}

// run runs a command and says what it has done.
func (r *Recording) run(c *Command, tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	r.tellValues() // what the command did that this one is within
	db, libraries, how := tx.DB(), tx.Libraries(), c.wording(args)
	if how == byMembers {
		w = removed{w, r}
	}
	if how == whileLarge {
		how = r.wordingOfFilter(db, args[1], tx.Now())
	}
	if how == verbatim && c.Name == "CMS.INCRBY" {
		how, r.counted = byCounts, r.counted[:0]
		w = counted{w, r}
	}
	r.depth++
	c.Do(tx, args, w)
	if now := tx.Libraries(); now != libraries {
		r.tellLibraries(now)
	}
	if len(r.changed) > 0 {
		r.tell(how, db, args)
	}
	r.changed, r.names, r.popped = r.changed[:0], r.names[:0], r.popped[:0]
	if r.depth--; r.depth == 0 && r.some {
		r.some = false
		r.to.Applied()
	}
}

func (r *Recording) tell(how wording, db int, args [][]byte) {
	switch how {
	case verbatim:
		r.effect(db, Unlogged(args)...)
	case whileThere:
		r.tellIfThere(db, args)
	case thenGone:
		r.effect(db, Unlogged(args)...)
		r.tellGone(db, args[1])
	case byDeadline:
		r.tellDeadlines()
	case byField:
		r.tellFields(db, args[1], args[2:3])
	case byFields:
		r.tellFields(db, args[1], namedPartsOf(args, "FIELDS"))
	case byNamedMembers:
		r.tellMembers(db, args[1], namedPartsOf(args, "MEMBERS"))
	case byMembers:
		r.tellRemoved(db, args[1])
	case byEntry:
		r.tellEntry(db, args)
	case byLength:
		r.tellTrimmed(db, args)
	case byCounts:
		r.tellCounts(db, args)
	case byHandler:
	default:
		r.tellValues()
	}
}

func (r *Recording) effect(db int, args ...[]byte) {
	r.some = true
	r.to.Effect(db, args...)
}

// Touched implements keyspace.Observer.
func (r *Recording) Touched(db int, key []byte) {
	if r.depth == 0 || db >= keyspace.Databases { // a note, which Redis has not
		return
	}
	for _, k := range r.changed[max(len(r.changed)-fewChanged, 0):] {
		if k.db == db && bytes.Equal(r.names[k.from:k.to], key) {
			return
		}
	}
	from := len(r.names)
	r.names = append(r.names, key...)
	r.changed = append(r.changed, changedKey{db, from, len(r.names)})
}

// fewChanged is among how many of the last changed keys one is looked for, before it is noted once more: that does no harm.
const fewChanged = 8

// Regrouped implements keyspace.GroupObserver.
func (r *Recording) Regrouped(db int, key []byte, _ bool) { r.Touched(db, key) }

// Reaped implements keyspace.Observer.
func (r *Recording) Reaped(db int, key []byte) {
	if r.depth > 0 && !r.fields && db < keyspace.Databases {
		r.effect(db, unlinkName, key)
	}
	r.fields = false
}

// FieldEnded implements keyspace.Recorder.
func (r *Recording) FieldEnded(db int, key, field []byte) {
	r.fields = true
	r.effect(db, hDelName, key, field)
}

// MemberEnded implements keyspace.Recorder.
func (r *Recording) MemberEnded(db int, key, member []byte) {
	r.fields = true
	r.effect(db, sRemName, key, member)
}

// Flushing implements keyspace.Observer.
func (r *Recording) Flushing(db int, _ keyspace.Look) {
	if r.depth > 0 && db < keyspace.Databases {
		r.effect(db, []byte("FLUSHDB"))
	}
}

// Swapping implements keyspace.Observer.
func (r *Recording) Swapping(a, b int, _ keyspace.Look) {
	if r.depth > 0 {
		r.effect(a, []byte("SWAPDB"), decimal(a), decimal(b))
	}
}

// Replaced implements keyspace.ReplacementObserver.
func (r *Recording) Replaced() { r.to.Lost(errReplaced) }

// removed is the writer of an SPOP: what it answers with is what it has removed.
type removed struct {
	reply.Writer
	recording *Recording
}

func (w removed) Bulk(b []byte) {
	w.recording.popped = append(w.recording.popped, bytes.Clone(b))
	w.Writer.Bulk(b)
}
