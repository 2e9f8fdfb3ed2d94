package command

import (
	"bytes"
	"encoding/binary"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// cacheCommands implement cache-aside with stampede protection. CACHE.FETCH returns the value, or a lease to compute
// it, which the leader grants to one client (see reply.Builder). CACHE.FILL stores the computed value and identifies
// the lease by its token. The leader logs such a fill as LARDER.FILL, which records whether the lease was still valid.
var cacheCommands = []Command{
	{
		Name: "CACHE.FETCH", Arity: -2, Flags: ReadOnly | Fast | Blocking, Keys: oneKey(RO | Access), Do: cacheFetch, Builds: true,
		Group: "cache", Since: "0.2.0", Summary: "Returns a cached value, or a lease to compute it.",
		Syntax: "key [LEASE milliseconds:integer] [WAIT milliseconds:integer] [FRESH] [NOT prefix]", Complexity: "O(1)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "CACHE.FILL", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Update), Do: cacheFill, Fills: true,
		Group: "cache", Since: "0.2.0", Summary: "Stores a computed value in the cache, or records that no value exists.",
		Syntax: "key token:integer milliseconds:integer [built(value [GRACE milliseconds:integer])]", Complexity: "O(1)",
	},
	{
		Name: internalPrefix + "FILL", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(OW | Update), Do: leasedFill, Fills: true,
		Group: "cache", Since: "0.2.0", Summary: "Runs CACHE.FILL for a client that was granted a lease.",
	},
}

// Upper limits of the LEASE and WAIT options, in milliseconds.
const (
	maxLease = 3600_000 // an hour
	maxWait  = 1 << 40  // about 35 years
)

// LeaseUnlessSaid is the default duration of a lease, in milliseconds.
const LeaseUnlessSaid = 10_000

// Fetch holds the options of CACHE.FETCH. Durations are in milliseconds.
type Fetch struct {
	Lease  int64 // 0 if the client does not want a lease
	Wait   int64
	Fresh  bool   // treat a stale value as missing
	Not    []byte // if not empty, treat a value with this prefix as missing
	WaitAt int    // position of the WAIT value in the arguments, or 0
}

// rejects reports whether the FRESH or NOT option makes c count as missing. NOT is ignored for a fresh value without a
// TTL, because such a value cannot be distinguished from its replacement.
func (f Fetch) rejects(c keyspace.Cached) bool {
	if f.Fresh && c.State == keyspace.IsStale {
		return true
	}
	return len(f.Not) > 0 && bytes.HasPrefix(c.Value, f.Not) && (c.State == keyspace.IsStale || c.State == keyspace.IsFresh && c.Ends != 0)
}

// ParseFetch parses the arguments of CACHE.FETCH. errMsg is the error reply, or "" on success.
func ParseFetch(args [][]byte) (f Fetch, errMsg string) {
	f.Lease = LeaseUnlessSaid
	for i := 2; i < len(args); i++ {
		switch {
		case isWord(args[i], "FRESH"):
			f.Fresh = true
			continue
		case i+1 == len(args):
			return f, reply.Syntax
		case isWord(args[i], "NOT"):
			f.Not = args[i+1]
			i++
			continue
		}
		n, ok := value.ParseInt(args[i+1])
		switch {
		case isWord(args[i], "LEASE"):
			f.Lease, ok = n, ok && n >= 0 && n <= maxLease
		case isWord(args[i], "WAIT"):
			f.Wait, f.WaitAt, ok = n, i+1, ok && n >= 0 && n <= maxWait
		default:
			return f, reply.Syntax
		}
		if !ok {
			return f, reply.NotInteger
		}
		i++
	}
	return f, ""
}

// cacheStates maps a cache state to the first element of the CACHE.FETCH reply.
var cacheStates = [...]string{keyspace.Missing: "missing", keyspace.IsFresh: "fresh", keyspace.IsStale: "stale", keyspace.KnownAbsent: "absent"}

// cacheFetch implements CACHE.FETCH. It replies with the state, the value, a lease token and the remaining time. The
// token is always 0 here. If the value needs to be computed, the handler notifies reply.Builder, which may grant a
// lease.
func cacheFetch(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f := Fetch{}
	if len(args) > 2 {
		var errMsg string
		if f, errMsg = ParseFetch(args); errMsg != "" {
			w.Error(errMsg)
			return
		}
	}
	lookup := tx.Cached
	if canStream(w) {
		lookup = tx.CachedInPieces
	}
	c, ok := lookup(tx.DB(), args[1])
	if !ok {
		w.Error(reply.WrongType)
		return
	}
	var long *collection.String
	if c.Long {
		long = tx.LongString(tx.DB(), args[1])
		c.Value = long.AppendTo(nil, 0, min(len(f.Not), long.Len()))
	}
	if f.rejects(c) {
		c = keyspace.Cached{Ends: c.Ends}
	}
	w.Array(4)
	w.Simple(cacheStates[c.State])
	switch {
	case c.Long:
		replyPieces(tx, long, 0, long.Len(), w)
	case c.State == keyspace.IsFresh || c.State == keyspace.IsStale:
		w.Bulk(c.Value)
	default:
		w.Null()
	}
	if b, builds := w.(reply.Builder); builds && !tx.Nested() && (c.Early || c.State == keyspace.IsStale || c.State == keyspace.Missing) {
		b.MayBuild(c.State == keyspace.Missing, c.Left, c.Ends)
	}
	w.Int(0)
	w.Int(c.Left)
}

// fillArgs holds the arguments of CACHE.FILL. Durations are in milliseconds.
type fillArgs struct {
	token  uint64
	ttl    int64 // noTTL if the value does not expire
	value  []byte
	absent bool  // no value was given: cache the absence of one
	grace  int64 // how long the value may be served stale after it expires
}

const noTTL = -1

// parseFill parses the arguments of CACHE.FILL.
func parseFill(args [][]byte) (f fillArgs, errMsg string) {
	token, known := value.ParseInt(args[2])
	var ok bool
	f.ttl, ok = value.ParseInt(args[3])
	f.token, f.absent = uint64(token), len(args) == 4
	switch {
	case !known || token < 0 || !ok:
		return f, reply.NotInteger
	case f.ttl < noTTL, f.absent && f.ttl == noTTL, !f.absent && f.ttl == 0:
		return f, invalidExpire("cache.fill")
	case f.absent:
		return f, ""
	case len(args) != 5 && (len(args) != 7 || !isWord(args[5], "GRACE")):
		return f, reply.Syntax
	}
	f.value = args[4]
	if len(args) == 7 {
		if f.grace, ok = value.ParseInt(args[6]); !ok || f.grace < 0 {
			return f, reply.NotInteger
		}
	}
	return f, ""
}

// GivesUp reports whether a CACHE.FILL releases its lease without a value, because the client failed to compute one. It
// also returns the lease token.
func GivesUp(args [][]byte) (token uint64, ok bool) {
	f, errMsg := parseFill(args)
	return f.token, errMsg == "" && f.token != 0 && f.absent && f.ttl == 0
}

// cacheFill implements CACHE.FILL for a caller without a lease, such as a script or a client that is not connected to
// the leader. It stores the value only if the token is 0.
func cacheFill(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, errMsg := parseFill(args)
	switch {
	case errMsg != "":
		w.Error(errMsg)
	case f.token != 0 || f.ttl == 0:
		w.Int(0)
	default:
		f.store(tx, args[1], 0, w)
	}
}

// Layout of the lease that replaces the token in the arguments of LARDER.FILL. Each field is a little-endian 64-bit
// integer.
const (
	leaseTerm  = 0  // the Raft term in which the lease was granted; 0 if it is no longer valid
	leaseCost  = 8  // the time it took to compute the value, in milliseconds
	leaseSeen  = 16 // the key's expiry when the lease was granted, in Unix milliseconds; 0 if there was no value
	leaseToken = 24 // the client's token, for readers of the log
	leaseSize  = 32
)

// Lease is the leader's record of a valid lease to compute a value. The zero Lease stands for an invalid one.
type Lease struct {
	Term uint64 // the Raft term in which the lease was granted
	Cost int64  // the time it took to compute the value, in milliseconds
	Seen int64  // the key's expiry when the lease was granted, in Unix milliseconds; 0 if there was no value
}

// Leased converts a CACHE.FILL that has a lease token to a LARDER.FILL. The result stores nothing unless Grant is
// called on it. If there is no token, or the arguments are invalid, Leased returns the command unchanged and false.
func (c *Command) Leased(args [][]byte) (cmd *Command, _ [][]byte, leased bool) {
	if len(args) < 4 {
		return c, args, false
	}
	f, errMsg := parseFill(args)
	if errMsg != "" || f.token == 0 {
		return c, args, false
	}
	lease := make([]byte, leaseSize)
	binary.LittleEndian.PutUint64(lease[leaseToken:], f.token)
	out := append([][]byte{[]byte(fillCommand.Name), args[1], lease}, args[3:]...)
	return fillCommand, out, true
}

// fillCommand is the descriptor of LARDER.FILL.
var fillCommand *Command

// LeaseOf returns the lease token of a LARDER.FILL. ok is false for any other command.
func LeaseOf(cmd *Command, args [][]byte) (token uint64, ok bool) {
	if cmd != fillCommand || len(args[2]) != leaseSize {
		return 0, false
	}
	return binary.LittleEndian.Uint64(args[2][leaseToken:]), true
}

// Grant writes a valid lease into the arguments of a LARDER.FILL, in place.
func Grant(args [][]byte, l Lease) {
	binary.LittleEndian.PutUint64(args[2][leaseTerm:], l.Term)
	binary.LittleEndian.PutUint64(args[2][leaseCost:], uint64(l.Cost))
	binary.LittleEndian.PutUint64(args[2][leaseSeen:], uint64(l.Seen))
}

// FillHolds reports whether the lease of a LARDER.FILL is valid in a log entry of the given term. It returns true for
// any other command.
func FillHolds(args [][]byte, term uint64) bool {
	if !isWord(args[0], fillCommand.Name) {
		return true
	}
	return len(args) > 3 && len(args[2]) == leaseSize && term != 0 && binary.LittleEndian.Uint64(args[2][leaseTerm:]) == term
}

// unleasedFill converts a LARDER.FILL back to the CACHE.FILL that the client sent.
func unleasedFill(args [][]byte) [][]byte {
	token, _ := LeaseOf(fillCommand, args)
	return append([][]byte{[]byte("CACHE.FILL"), args[1], strconv.AppendUint(nil, token, 10)}, args[3:]...)
}

// leasedFill implements LARDER.FILL. It replies 0 and stores nothing if the lease is invalid or the key has changed
// since it was granted.
func leasedFill(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	zero := []byte{'0'}
	f, errMsg := parseFill(append([][]byte{args[0], args[1], zero}, args[3:]...))
	switch {
	case errMsg != "":
		w.Error(errMsg)
	case !FillHolds(args, tx.Term()) || changedSinceLease(tx, args):
		w.Int(0)
	case f.ttl == 0: // a transaction reports that computing the value failed
		w.Int(1)
	default:
		f.store(tx, args[1], int64(binary.LittleEndian.Uint64(args[2][leaseCost:])), w)
	}
}

// changedSinceLease reports whether the key holds a different value than when the lease was granted, judging by its
// expiry. A write may have been in flight at that time.
func changedSinceLease(tx *keyspace.Tx, args [][]byte) bool {
	seen := int64(binary.LittleEndian.Uint64(args[2][leaseSeen:]))
	e, found := tx.Peek(tx.DB(), args[1])
	return found && (seen == 0 || e.Expire != seen)
}

// Early refresh: one client gets a lease shortly before a value expires. The lead time is earlyCostFactor times the
// time it took to compute the value, at most TTL/maxEarlyDivisor. A lead time below TTL/minEarlyDivisor disables early
// refresh.
const (
	earlyCostFactor = 2
	maxEarlyDivisor = 4
	minEarlyDivisor = 1000
)

// store stores the value, or a marker of its absence, and writes the reply. cost is the time it took to compute the
// value in milliseconds, or 0 if unknown.
func (f *fillArgs) store(tx *keyspace.Tx, key []byte, cost int64, w reply.Writer) {
	db, until := tx.DB(), int64(0)
	if f.ttl != noTTL {
		var ok bool
		if until, ok = value.AddInts(tx.Now(), f.ttl); ok {
			_, ok = value.AddInts(until, f.grace)
		}
		if !ok {
			w.Error(invalidExpire("cache.fill"))
			return
		}
	}
	if f.absent {
		if tx.Delete(db, key) {
			tx.Tell(db, key, keyspace.Deleted)
		}
		tx.SetNote(db, key, keyspace.Note{Kind: keyspace.Absent, Until: until})
		tx.Touched(db, key) // wake the clients that wait for the value
		w.Int(1)
		return
	}
	putString(tx, key, f.value, until, until != 0)
	n := keyspace.Note{Kind: keyspace.Filled, Grace: f.grace}
	if len(f.value) > collection.LargeString {
		n.Grace = 0
	}
	if cost > 0 && f.ttl > 0 {
		if n.Early = min(earlyCostFactor*min(cost, maxLease), f.ttl/maxEarlyDivisor); n.Early < f.ttl/minEarlyDivisor {
			n.Early = 0
		}
	}
	if n.Grace > 0 || n.Early > 0 {
		tx.SetNote(db, key, n)
	}
	w.Int(1)
}
