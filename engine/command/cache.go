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

// Commands for values that are built from elsewhere. CACHE.FETCH returns the value, or a lease to build it, which the leader grants to
// one of its clients (reply.Builder). CACHE.FILL stores the new value, and names the lease by its token. The log has LARDER.FILL then,
// in which the leader says whether the lease was still valid.
var cacheCommands = []Command{
	{
		Name: "CACHE.FETCH", Arity: -2, Flags: ReadOnly | Fast | Blocking, Keys: oneKey(RO | Access), Do: cacheFetch, Builds: true,
		Group: "cache", Since: "0.2.0", Summary: "Returns a value, or the right to build it.",
		Syntax: "key [LEASE milliseconds:integer] [WAIT milliseconds:integer] [FRESH] [NOT prefix]", Complexity: "O(1)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "CACHE.FILL", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Update), Do: cacheFill, Fills: true,
		Group: "cache", Since: "0.2.0", Summary: "Stores a value that was built, or that there is none.",
		Syntax: "key token:integer milliseconds:integer [built(value [GRACE milliseconds:integer])]", Complexity: "O(1)",
	},
	{
		Name: internal + "FILL", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(OW | Update), Do: leasedFill, Fills: true,
		Group: "cache", Since: "0.2.0", Summary: "Is CACHE.FILL for a client that had the right to build the value.",
	},
}

// The longest times that clients may ask for, milliseconds.
const (
	mostLease = 3600_000 // an hour
	mostWait  = 1 << 40  // some 35 years
)

// LeaseUnlessSaid is for how long others are kept from building a value, milliseconds.
const LeaseUnlessSaid = 10_000

// Fetch is what a CACHE.FETCH asks for. Times are in milliseconds.
type Fetch struct {
	Lease  int64 // 0: it does not want to build
	Wait   int64
	Fresh  bool   // no stale value
	Not    []byte // a value that begins so is as good as none; empty: it says nothing of that
	WaitAt int    // the place of Wait among the arguments; 0: it has none
}

// refuses says whether the client knows the value that there is to be void. A value without an end cannot be told from the next one.
func (f Fetch) refuses(c keyspace.Cached) bool {
	if f.Fresh && c.State == keyspace.IsStale {
		return true
	}
	return len(f.Not) > 0 && bytes.HasPrefix(c.Value, f.Not) && (c.State == keyspace.IsStale || c.State == keyspace.IsFresh && c.Ends != 0)
}

// ParseFetch reads the arguments of CACHE.FETCH; wrong is the error, if there is one.
func ParseFetch(args [][]byte) (f Fetch, wrong string) {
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
			f.Lease, ok = n, ok && n >= 0 && n <= mostLease
		case isWord(args[i], "WAIT"):
			f.Wait, f.WaitAt, ok = n, i+1, ok && n >= 0 && n <= mostWait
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

// The first elements of CACHE.FETCH's replies.
var cacheStates = [...]string{keyspace.Missing: "missing", keyspace.IsFresh: "fresh", keyspace.IsStale: "stale", keyspace.KnownAbsent: "absent"}

func cacheFetch(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f := Fetch{}
	if len(args) > 2 {
		var wrong string
		if f, wrong = ParseFetch(args); wrong != "" {
			w.Error(wrong)
			return
		}
	}
	lookup := tx.Cached
	if takesPieces(w) {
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
	if f.refuses(c) {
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

// fill is what a CACHE.FILL stores. Times are in milliseconds.
type fill struct {
	token uint64
	life  int64 // -1: it has no end
	value []byte
	none  bool // there is no value
	grace int64
}

const forEver = -1

func parseFill(args [][]byte) (f fill, wrong string) {
	token, known := value.ParseInt(args[2])
	var ok bool
	f.life, ok = value.ParseInt(args[3])
	f.token, f.none = uint64(token), len(args) == 4
	switch {
	case !known || token < 0 || !ok:
		return f, reply.NotInteger
	case f.life < forEver, f.none && f.life == forEver, !f.none && f.life == 0:
		return f, invalidExpire("cache.fill")
	case f.none:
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

// GivesUp says whether a CACHE.FILL says that its client has failed to build the value, and which lease it had.
func GivesUp(args [][]byte) (token uint64, ok bool) {
	f, wrong := parseFill(args)
	return f.token, wrong == "" && f.token != 0 && f.none && f.life == 0
}

// cacheFill is CACHE.FILL without a lease. A script has none, nor has a client that speaks to no leader.
func cacheFill(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, wrong := parseFill(args)
	switch {
	case wrong != "":
		w.Error(wrong)
	case f.token != 0 || f.life == 0:
		w.Int(0)
	default:
		f.store(tx, args[1], 0, w)
	}
}

// A lease among the arguments of LARDER.FILL, in place of the token. Numbers are little-endian.
const (
	leaseTerm  = 0  // of leadership, in which it was given; 0: it does not hold any more
	leaseCost  = 8  // what it took to build the value, milliseconds
	leaseSeen  = 16 // when the value ended that was there when it was given, Unix milliseconds; 0: there was none
	leaseToken = 24 // the client's, for readers of the log
	leaseSize  = 32
)

// Lease is what a leader says of a right to build a value that holds. Of one that does not, nothing is set.
type Lease struct {
	Term uint64
	Cost int64
	Seen int64
}

// Leased is a CACHE.FILL as the log has it: where it names a lease, Grant has to say that it holds.
func (c *Command) Leased(args [][]byte) (row *Command, _ [][]byte, leased bool) {
	if len(args) < 4 {
		return c, args, false
	}
	f, wrong := parseFill(args)
	if wrong != "" || f.token == 0 {
		return c, args, false
	}
	lease := make([]byte, leaseSize)
	binary.LittleEndian.PutUint64(lease[leaseToken:], f.token)
	out := append([][]byte{[]byte(fillRow.Name), args[1], lease}, args[3:]...)
	return fillRow, out, true
}

var fillRow *Command

// LeaseOf is the token that a LARDER.FILL names; ok is false of any other command.
func LeaseOf(row *Command, args [][]byte) (token uint64, ok bool) {
	if row != fillRow || len(args[2]) != leaseSize {
		return 0, false
	}
	return binary.LittleEndian.Uint64(args[2][leaseToken:]), true
}

// Grant says in the arguments of a LARDER.FILL by which lease it stores a value.
func Grant(args [][]byte, l Lease) {
	binary.LittleEndian.PutUint64(args[2][leaseTerm:], l.Term)
	binary.LittleEndian.PutUint64(args[2][leaseCost:], uint64(l.Cost))
	binary.LittleEndian.PutUint64(args[2][leaseSeen:], uint64(l.Seen))
}

// FillHolds says whether a LARDER.FILL in an entry of a term stores anything. It is true of any other command.
func FillHolds(args [][]byte, term uint64) bool {
	if !isWord(args[0], fillRow.Name) {
		return true
	}
	return len(args) > 3 && len(args[2]) == leaseSize && term != 0 && binary.LittleEndian.Uint64(args[2][leaseTerm:]) == term
}

// unleased is the CACHE.FILL that a LARDER.FILL was.
func unleased(args [][]byte) [][]byte {
	token, _ := LeaseOf(fillRow, args)
	return append([][]byte{[]byte("CACHE.FILL"), args[1], strconv.AppendUint(nil, token, 10)}, args[3:]...)
}

func leasedFill(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	zero := []byte{'0'}
	f, wrong := parseFill(append([][]byte{args[0], args[1], zero}, args[3:]...))
	switch {
	case wrong != "":
		w.Error(wrong)
	case !FillHolds(args, tx.Term()) || overtaken(tx, args):
		w.Int(0)
	case f.life == 0: // building failed, which is said in a transaction
		w.Int(1)
	default:
		f.store(tx, args[1], int64(binary.LittleEndian.Uint64(args[2][leaseCost:])), w)
	}
}

// overtaken says whether the key holds another value than when the lease was given. A write may have been under way then.
func overtaken(tx *keyspace.Tx, args [][]byte) bool {
	seen := int64(binary.LittleEndian.Uint64(args[2][leaseSeen:]))
	e, found := tx.Peek(tx.DB(), args[1])
	return found && (seen == 0 || e.Expire != seen)
}

// A value is built anew by one client before it ends: as long before as it took to build it, twice. That is a quarter of its life at most,
// and nothing where it would be less than a thousandth.
const (
	earlyCosts = 2
	mostEarly  = 4
	leastEarly = 1000
)

// store stores what was built in cost milliseconds; 0: that is not known.
func (f *fill) store(tx *keyspace.Tx, key []byte, cost int64, w reply.Writer) {
	db, until := tx.DB(), int64(0)
	if f.life != forEver {
		var ok bool
		if until, ok = value.AddInts(tx.Now(), f.life); ok {
			_, ok = value.AddInts(until, f.grace)
		}
		if !ok {
			w.Error(invalidExpire("cache.fill"))
			return
		}
	}
	if f.none {
		if tx.Delete(db, key) {
			tx.Tell(db, key, keyspace.Deleted)
		}
		tx.SetNote(db, key, keyspace.Note{Kind: keyspace.Absent, Until: until})
		tx.Touched(db, key) // this wakes clients that wait for the value
		w.Int(1)
		return
	}
	putString(tx, key, f.value, until, until != 0)
	n := keyspace.Note{Kind: keyspace.Filled, Grace: f.grace}
	if len(f.value) > collection.LargeString {
		n.Grace = 0
	}
	if cost > 0 && f.life > 0 {
		if n.Early = min(earlyCosts*min(cost, mostLease), f.life/mostEarly); n.Early < f.life/leastEarly {
			n.Early = 0
		}
	}
	if n.Grace > 0 || n.Early > 0 {
		tx.SetNote(db, key, n)
	}
	w.Int(1)
}
