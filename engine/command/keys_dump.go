package command

import (
	"errors"
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/engine/value/rdb"
)

// dumpCommands serialize and deserialize values in Redis's RDB format.
var dumpCommands = []Command{
	{
		Name: "DUMP", Arity: 2, Flags: ReadOnly | LongRead, Keys: oneKey(RO | Access), Do: dump, Traits: GivesUpIfLong,
		Group: "generic", Since: "2.6.0", Summary: "Serializes the value of a key in Redis's format, for RESTORE.",
		Syntax: "key", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "RESTORE", Arity: -4, Flags: Write | DenyOOM, Grows: GrowsByPayload, Keys: oneKey(OW | Update), Do: restore, extended: &extendedRestore,
		Group: "generic", Since: "2.6.0", Summary: "Creates a key from a DUMP payload.", Extra: "dangerous",
		Syntax: restoreSyntax, Complexity: "O(N)",
	},
	{
		Name: "RESTORE-ASKING", Arity: -4, Flags: Write | DenyOOM | Asking, Keys: oneKey(OW | Update), Do: restore, extended: &extendedRestore,
		Group: "server", Since: "3.0.0", Summary: "Creates a key from a DUMP payload. Variant of RESTORE that MIGRATE sends in Redis Cluster.", Extra: "keyspace dangerous",
		Syntax: restoreSyntax, Complexity: "O(N)",
	},
}

const errBadPayload = "ERR DUMP payload version or checksum are wrong"

const restoreSyntax = "key ttl serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0] [IDLETIME seconds@5.0.0] [FREQ frequency@5.0.0]"

// maxLoopDump is the size in bytes of the largest value that DUMP serializes on an event loop.
const maxLoopDump = 16 << 10

func dump(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	e, ok := tx.Get(tx.DB(), args[1])
	if !ok {
		w.Null()
		return
	}
	if tx.Mode() == keyspace.Reading && (e.Enc == value.Large || len(e.Value) > maxLoopDump) {
		tx.GiveUp()
		return
	}
	if out, ok := w.(reply.Spooler); ok && e.Enc == value.Large {
		if err := dumpLarge(tx, args[1], e, out); err != nil {
			w.Error("ERR " + err.Error())
		}
		return
	}
	payload, err := rdb.AppendDump(nil, objectAt(tx, tx.DB(), args[1], e))
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	w.Bulk(payload)
}

// maxCompressedDump is the maximum length in bytes of a long string that DUMP reads into one buffer in order to
// compress it.
const maxCompressedDump = 8 << 20

// dumpLarge replies with the payload of a large value without building it on the heap.
func dumpLarge(tx *keyspace.Tx, key []byte, e keyspace.Entry, w reply.Spooler) error {
	payload, size := w.NewSection(), 0
	defer payload.Reset()
	write := func(part []byte) {
		size += len(part)
		payload.Raw(part)
	}
	var err error
	switch streams := e.Long() && rdb.HasIncrementalDump(e.Kind) && tx.LongString(tx.DB(), key).Len() > maxCompressedDump; {
	case !streams:
		err = rdb.WriteDump(objectAt(tx, tx.DB(), key, e), write)
	case e.Kind == value.String:
		s := tx.LongString(tx.DB(), key)
		rdb.WriteStringDump(s.Len(), s.Range(0, s.Len()), write)
	default:
		err = dumpModule(tx, key, e.Kind, write)
	}
	if err != nil {
		return err
	}
	w.BeginBulk(size)
	payload.Flush()
	w.EndBulk()
	return nil
}

// dumpModule passes to write the payload of a JSON document, filter or sketch that is stored in pieces.
func dumpModule(tx *keyspace.Tx, key []byte, kind value.Kind, write func(part []byte)) error {
	s := tx.LongString(tx.DB(), key)
	if kind != value.JSON {
		return rdb.WriteSketchDump(kind, &sketchStore{stringView: stringView{tx: tx, kind: kind, key: key, long: s, found: true}}, write)
	}
	var budget document.Budget
	budget.Unlimit()
	return errors.Join(rdb.WriteDocumentDump(document.OpenPieces(s, &budget), write), budget.Err())
}

// Packed returns a read-only command that serializes one key for RESTORE on another server. Instead of replying, the
// command calls take with the payload and the key's expiry in the shard's steady time, or 0 for none. It does not call take
// if the key does not exist.
func Packed(take func(payload []byte, expire int64)) *Command {
	return &Command{Name: "DUMP", Arity: 2, Flags: ReadOnly | LongRead, Keys: oneKey(RO | Access), Do: func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		e, ok := tx.Get(tx.DB(), args[1])
		if !ok {
			return
		}
		payload, err := rdb.AppendOldDump(nil, objectAt(tx, tx.DB(), args[1], e))
		if err != nil {
			w.Error("ERR " + err.Error())
			return
		}
		take(payload, e.Expire)
	}}
}

// restoreOptions are the options of RESTORE.
type restoreOptions struct {
	replace, absolute bool
	idle              int64 // IDLETIME in seconds; -1 if absent
	freq              int64 // -1 if absent
}

// restore implements RESTORE and RESTORE-ASKING. The entry's feature level determines which payloads it accepts.
func restore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	parse := rdb.ParseDump
	switch {
	case tx.Level() >= levelRedis8Payloads:
		parse = rdb.ParseAnyDump
	case tx.Level() >= levelRecountedStreams:
		parse = rdb.ParseDumpRecounted
	}
	restoreObject(tx, args, func(payload []byte) (rdb.Object, error) {
		o, err := parse(payload)
		if later := o.Kind > value.Stream || o.Kind == value.Set && o.Timed != nil; err == nil && later && tx.Level() < levelRestoreModules {
			return o, rdb.ErrFormat
		}
		return o, err
	}, w)
}

// restoreRejectingPayload is RESTORE with every payload rejected for its version. It replays calls with a Redis 7.4
// payload that older releases logged.
func restoreRejectingPayload(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	restoreObject(tx, args, func([]byte) (rdb.Object, error) { return rdb.Object{}, rdb.ErrFooter }, w)
}

// restoreObject implements RESTORE with the given payload parser.
func restoreObject(tx *keyspace.Tx, args [][]byte, parse func([]byte) (rdb.Object, error), w reply.Writer) {
	o, ok := parseRestoreOptions(args[4:], w)
	if !ok {
		return
	}
	key := args[1]
	_, taken := tx.Peek(tx.DB(), key)
	if taken && !o.replace {
		w.Error("BUSYKEY Target key name already exists.")
		return
	}
	ttl, ok := intArg(w, args[2])
	if !ok {
		return
	}
	if ttl < 0 {
		w.Error("ERR Invalid TTL value, must be >= 0")
		return
	}
	object, err := parse(args[3])
	if errors.Is(err, rdb.ErrFooter) {
		w.Error(errBadPayload)
		return
	}
	if err != nil {
		w.Error("ERR Bad data format")
		return
	}
	if o.absolute {
		ttl = clockOf(tx).stored(ttl)
	} else if ttl != 0 {
		if ttl > math.MaxInt64-tx.Now() && tx.Level() >= levelTTLOverflow {
			w.Error("ERR invalid expire time in 'restore' command")
			return
		}
		ttl += tx.Now() // below levelTTLOverflow, this may wrap around to the past, as in Redis 7
	}
	over := false
	if ttl != 0 {
		ttl, over = tx.Ends(ttl)
	}
	if over {
		if tx.Delete(tx.DB(), key) {
			tx.Tell(tx.DB(), key, keyspace.Deleted)
		}
		w.Simple(reply.OK)
		return
	}
	if taken { // discard the old value's access statistics
		tx.Delete(tx.DB(), key)
	}
	putObject(tx, tx.DB(), key, object, ttl)
	if o.idle >= 0 || o.freq >= 0 {
		tx.SetRecency(tx.DB(), key, idleMillis(o.idle), int(o.freq))
	}
	tx.Tell(tx.DB(), key, eventRestore)
	w.Simple(reply.OK)
}

// parseRestoreOptions parses the arguments after the payload. On failure it writes the error and returns false.
func parseRestoreOptions(args [][]byte, w reply.Writer) (o restoreOptions, ok bool) {
	o.idle, o.freq = -1, -1
	for i := 0; i < len(args); i++ {
		switch more := i+1 < len(args); {
		case isWord(args[i], "REPLACE"):
			o.replace = true
		case isWord(args[i], "ABSTTL"):
			o.absolute = true
		case isWord(args[i], "IDLETIME") && more && o.freq == -1:
			if o.idle, ok = intArg(w, args[i+1]); !ok {
				return o, false
			}
			if o.idle < 0 {
				w.Error("ERR Invalid IDLETIME value, must be >= 0")
				return o, false
			}
			i++
		case isWord(args[i], "FREQ") && more && o.idle == -1:
			if o.freq, ok = intArg(w, args[i+1]); !ok {
				return o, false
			}
			if o.freq < 0 || o.freq > math.MaxUint8 {
				w.Error("ERR Invalid FREQ value, must be >= 0 and <= 255")
				return o, false
			}
			i++
		default:
			w.Error(reply.Syntax)
			return o, false
		}
	}
	return o, true
}

// idleMillis converts seconds to milliseconds, saturating instead of overflowing. A negative value stays negative.
func idleMillis(seconds int64) int64 {
	return min(seconds, math.MaxInt64/1000) * 1000
}
