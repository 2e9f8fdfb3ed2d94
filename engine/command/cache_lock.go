package command

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// A lock is a string that holds its owner's name and ends by itself. So it also excludes clients that take locks by SET NX. Its token
// is a note beside it. Clients that wait for a lock are served as by BLPOP, once the key is deleted.
var lockCommands = []Command{
	{
		Name: "CACHE.LOCK", Arity: -4, Flags: Write | DenyOOM | Fast | Blocking, Keys: oneKey(RW | Access | Update), Do: cacheLock, Tried: true,
		blocks: &blocking{pop: "CACHE.LOCK", kind: value.String, form: asLock, gone: true, asks: waitsForLock, read: readLock},
		Group:  "cache", Since: "0.2.0", Summary: "Takes a lock for some time, or keeps it for longer.",
		Syntax: "key owner milliseconds:integer [WAIT milliseconds:integer]", Complexity: "O(1)",
	},
}

// waitsForLock reports whether the client waits for the lock, and does not only ask for its holder.
func waitsForLock(args [][]byte) bool {
	ms, ok := value.ParseInt(args[3])
	return len(args) == 6 && (!ok || ms != 0)
}

// lockFor reads for how long a lock is wanted, milliseconds; 0: the client only asks for the holder.
func lockFor(args [][]byte, now int64, w reply.Writer) (until int64, ok bool) {
	ms, ok := intArg(w, args[3])
	if !ok {
		return 0, false
	}
	if ms == 0 {
		return 0, true
	}
	if until, ok = value.AddInts(now, ms); !ok || ms < 0 {
		w.Error(invalidExpire("cache.lock"))
		return 0, false
	}
	return until, true
}

// lockWait reads for how long the client waits, milliseconds.
func lockWait(args [][]byte, w reply.Writer) (ms int64, ok bool) {
	switch {
	case len(args) == 4:
		return 0, true
	case len(args) != 6 || !isWord(args[4], "WAIT"):
		w.Error(reply.Syntax)
		return 0, false
	}
	if ms, ok = value.ParseInt(args[5]); !ok || ms < 0 || ms > mostWait {
		w.Error(reply.NotInteger)
		return 0, false
	}
	return ms, true
}

// readLock reads what a client of CACHE.LOCK waits for.
func readLock(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	wait, ok := lockWait(args, w)
	if ok {
		_, ok = lockFor(args, 0, w)
	}
	x.Keys, x.options, x.Timeout = args[1:2], args[2:4], time.Duration(max(wait, 1))*time.Millisecond
	return len(args) - 1, ok
}

func cacheLock(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, ok := lockWait(args, w); !ok {
		return
	}
	until, ok := lockFor(args, tx.Now(), w)
	if !ok {
		return
	}
	db, key, owner := tx.DB(), args[1], args[2]
	e, found, ok := lookupToReply(tx, key, w)
	if !ok {
		return
	}
	own := found && bytes.Equal(e.Value, owner)
	if e.Long() && takesPieces(w) {
		holder := text{tx: tx, kind: value.String, key: key, found: true, long: tx.LongString(db, key)}
		own = holder.equals(owner)
	}
	token := uint64(0)
	if own {
		token = tx.Note(db, key).Token
	}
	if until == 0 || found && !own {
		replyLock(tx, key, token, e, found, w)
		return
	}
	if holdsBack(tx) {
		return
	}
	if own {
		tx.SetExpire(db, key, until)
		tx.Tell(db, key, eventExpire)
	} else {
		putString(tx, key, owner, until, true)
	}
	if token == 0 { // it was free, or taken by SET
		token = tx.NewToken()
		tx.SetNote(db, key, keyspace.Note{Kind: keyspace.Locked, Token: token})
	}
	replyLock(tx, key, token, keyspace.Entry{Value: owner, Expire: until}, true, w)
}

// replyLock answers the token, for how long the lock is taken (-1: for ever), and its holder.
func replyLock(tx *keyspace.Tx, key []byte, token uint64, e keyspace.Entry, found bool, w reply.Writer) {
	w.Array(3)
	w.Int(int64(token))
	switch {
	case !found:
		w.Int(0)
		w.Null()
		return
	case e.Expire == 0:
		w.Int(-1)
	default:
		w.Int(max(e.Expire-tx.Now(), 0)) // for an importer it may be over
	}
	replyValue(tx, key, e, w)
}

// AskLock is the CACHE.LOCK that only asks for the holder of the lock in args.
func AskLock(args [][]byte) [][]byte { return [][]byte{args[0], args[1], args[2], {'0'}} }
