package command

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// lockCommands implement locks with fencing tokens. A lock is a string with a TTL that holds the owner's name, so it
// also excludes clients that lock with SET NX. The token is stored in the key's note. Blocked clients are served like
// those of BLPOP once the key is deleted.
var lockCommands = []Command{
	{
		Name: "CACHE.LOCK", Arity: -4, Flags: Write | DenyOOM | Fast | Blocking, Keys: oneKey(RW | Access | Update), Do: cacheLock, Tried: true,
		blockSpec: &blockingSpec{popCommand: "CACHE.LOCK", kind: value.String, form: formLock, awaitsDelete: true, mayBlock: waitsForLock, parse: parseBlockingLock},
		Group:     "cache", Since: "0.2.0", Summary: "Acquires or renews a lock with a TTL and returns its fencing token.",
		Syntax: "key owner milliseconds:integer [WAIT milliseconds:integer]", Complexity: "O(1)",
	},
}

// waitsForLock reports whether a CACHE.LOCK may block: it has a WAIT option and is not just a query for the holder.
func waitsForLock(args [][]byte) bool {
	ms, ok := value.ParseInt(args[3])
	return len(args) == 6 && (!ok || ms != 0)
}

// lockExpiryArg parses the TTL of CACHE.LOCK and returns the expiry in Unix milliseconds, or 0 if the client only
// queries the holder. On failure it writes the error and returns false.
func lockExpiryArg(args [][]byte, now int64, w reply.Writer) (until int64, ok bool) {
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

// lockWaitArg parses the WAIT option of CACHE.LOCK, in milliseconds; the default is 0. On failure it writes the error
// and returns false.
func lockWaitArg(args [][]byte, w reply.Writer) (ms int64, ok bool) {
	switch {
	case len(args) == 4:
		return 0, true
	case len(args) != 6 || !isWord(args[4], "WAIT"):
		w.Error(reply.Syntax)
		return 0, false
	}
	if ms, ok = value.ParseInt(args[5]); !ok || ms < 0 || ms > maxWait {
		w.Error(reply.NotInteger)
		return 0, false
	}
	return ms, true
}

// parseBlockingLock implements blockingSpec.parse for CACHE.LOCK.
func parseBlockingLock(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	wait, ok := lockWaitArg(args, w)
	if ok {
		_, ok = lockExpiryArg(args, 0, w)
	}
	x.Keys, x.popArgs, x.Timeout = args[1:2], args[2:4], time.Duration(max(wait, 1))*time.Millisecond
	return len(args) - 1, ok
}

// cacheLock implements CACHE.LOCK. It acquires a free lock, or sets a new TTL on one that the caller holds. The token
// in the reply is 0 unless the caller holds the lock.
func cacheLock(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, ok := lockWaitArg(args, w); !ok {
		return
	}
	until, ok := lockExpiryArg(args, tx.Now(), w)
	if !ok {
		return
	}
	db, key, owner := tx.DB(), args[1], args[2]
	e, found, ok := lookupForReply(tx, key, w)
	if !ok {
		return
	}
	own := found && bytes.Equal(e.Value, owner)
	if e.Long() && canStream(w) {
		holder := stringView{tx: tx, kind: value.String, key: key, found: true, long: tx.LongString(db, key)}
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
	if deferToLog(tx) {
		return
	}
	if own {
		tx.SetExpire(db, key, until)
		tx.Tell(db, key, eventExpire)
	} else {
		putString(tx, key, owner, until, true)
	}
	if token == 0 { // the lock was free, or was acquired with SET
		token = tx.NewToken()
		tx.SetNote(db, key, keyspace.Note{Kind: keyspace.Locked, Token: token})
	}
	replyLock(tx, key, token, keyspace.Entry{Value: owner, Expire: until}, true, w)
}

// replyLock replies with the token, the lock's remaining TTL in milliseconds (-1 if it has none), and the holder.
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
		w.Int(max(e.Expire-tx.Now(), 0)) // an importer can see an expired lock
	}
	replyValue(tx, key, e, w)
}

// TakesLock reports whether c is CACHE.LOCK.
func (c *Command) TakesLock() bool { return c.blockSpec != nil && c.blockSpec.form == formLock }

// AskLock returns a CACHE.LOCK that only queries the holder of the lock in args.
func AskLock(args [][]byte) [][]byte { return [][]byte{args[0], args[1], args[2], {'0'}} }
