package command

import (
	"math"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// blockingCommands wait until a key has elements and then pop them. The server does the waiting, and logs only the
// non-blocking command that Wanted.Pop returns. A blocking command itself is logged only in a transaction or script, or
// by an importer. It never blocks there: if no key has elements, the handler replies as if the timeout had expired.
var blockingCommands = []Command{
	{
		Name: "BLMOVE", Arity: 6, Flags: Write | DenyOOM | NoScript | Blocking, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "LMOVE", kind: value.List, nullBulk: true, parse: parseBlockingMove},
		Group:     "list", Since: "6.2.0", Summary: "Pops an element from one list and pushes it to another. Blocks while the source is empty.",
		Syntax: "source destination wherefrom{LEFT|RIGHT} whereto{LEFT|RIGHT} timeout", Complexity: "O(log(N))",
	},
	{
		Name: "BLMPOP", Arity: -5, Flags: Write | Blocking | MovableKeys, Keys: numKeysSpec(2, RW|Access|Delete), Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "LMPOP", hasNumKeys: true, kind: value.List, parse: parseBLMPop},
		Group:     "list", Since: "7.0.0", Summary: "Pops elements from the first non-empty list. Blocks while all lists are empty.",
		Syntax: "timeout numkeys key... where{LEFT|RIGHT} [COUNT count]", Complexity: "O(K+M*log(N))",
	},
	{
		Name: "BLPOP", Arity: -3, Flags: Write | NoScript | Blocking, Keys: keysBeforeTimeout, Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "LPOP", kind: value.List, parse: parseBlockingPop, form: formKeyAndElement},
		Group:     "list", Since: "2.0.0", Summary: "Pops the head element of the first non-empty list. Blocks while all lists are empty.",
		Syntax: "key... timeout", Complexity: "O(K+log(N))",
	},
	{
		Name: "BRPOP", Arity: -3, Flags: Write | NoScript | Blocking, Keys: keysBeforeTimeout, Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "RPOP", kind: value.List, parse: parseBlockingPop, form: formKeyAndElement},
		Group:     "list", Since: "2.0.0", Summary: "Pops the tail element of the first non-empty list. Blocks while all lists are empty.",
		Syntax: "key... timeout", Complexity: "O(K+log(N))",
	},
	{
		Name: "BRPOPLPUSH", Arity: 4, Flags: Write | DenyOOM | NoScript | Blocking, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "RPOPLPUSH", kind: value.List, nullBulk: true, parse: parseBlockingMove},
		Group:     "list", Since: "2.2.0", Summary: "Moves the tail element of one list to the head of another. Blocks while the source is empty.",
		Syntax: "source destination timeout", Complexity: "O(log(N))",
	},
	{
		Name: "BZMPOP", Arity: -5, Flags: Write | Blocking | MovableKeys, Keys: numKeysSpec(2, RW|Access|Delete), Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "ZMPOP", hasNumKeys: true, kind: value.ZSet, parse: parseBZMPop},
		Group:     "sorted-set", Since: "7.0.0", Summary: "Pops the lowest- or highest-scoring members of the first non-empty sorted set. Blocks while all are empty.",
		Syntax: "timeout numkeys key... where{MIN|MAX} [COUNT count]", Complexity: "O(K+M*log(N))",
	},
	{
		Name: "BZPOPMAX", Arity: -3, Flags: Write | NoScript | Blocking | Fast, Keys: keysBeforeTimeout, Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "ZPOPMAX", kind: value.ZSet, parse: parseBlockingPop, form: formKeyInArray},
		Group:     "sorted-set", Since: "5.0.0", Summary: "Pops the highest-scoring member of the first non-empty sorted set. Blocks while all are empty.",
		Syntax: "key... timeout", Complexity: "O(K+log(N))",
	},
	{
		Name: "BZPOPMIN", Arity: -3, Flags: Write | NoScript | Blocking | Fast, Keys: keysBeforeTimeout, Do: popWithoutBlocking,
		blockSpec: &blockingSpec{popCommand: "ZPOPMIN", kind: value.ZSet, parse: parseBlockingPop, form: formKeyInArray},
		Group:     "sorted-set", Since: "5.0.0", Summary: "Pops the lowest-scoring member of the first non-empty sorted set. Blocks while all are empty.",
		Syntax: "key... timeout", Complexity: "O(K+log(N))",
	},
}

// keysBeforeTimeout specifies that every argument is a key, except for the last one, the timeout.
var keysBeforeTimeout = []KeySpec{{First: 1, Last: -2, Step: 1, Use: RW | Access | Delete}}

// blockingSpec describes how a command blocks and how its client is served.
type blockingSpec struct {
	popCommand   string     // the non-blocking command that serves the client
	hasNumKeys   bool       // popCommand has a numkeys argument
	kind         value.Kind // the type that a key must hold
	form         replyForm
	nullBulk     bool                     // the timeout reply is a null bulk string, not a null array
	awaitsDelete bool                     // the client waits for the key to be deleted
	mayBlock     func(args [][]byte) bool // reports whether a call blocks; nil means always
	// parse fills in x from the arguments and returns the position of the timeout. It sets x.Timeout only if the
	// timeout is in milliseconds. On failure it writes the error and returns false.
	parse func(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool)
}

// replyForm selects how Answer converts the reply of a non-blocking command to that of its blocking variant.
type replyForm uint8

const (
	formUnchanged     replyForm = iota // the replies are the same
	formKeyAndElement                  // reply with an array of the key and the popped element
	formKeyInArray                     // insert the key as the first element of the array
	formLock                           // CACHE.LOCK: a first element of 0 means that the lock was not acquired
	formDiscard                        // the state after such a 0: drop the rest of the reply
)

// Wanted describes what a blocked client is waiting for. It aliases the command's arguments.
type Wanted struct {
	Keys    [][]byte      // any of these keys can serve the client; earlier ones take priority
	Kind    value.Kind    // the type that a key must hold
	Gone    bool          // the client waits for the key to be deleted instead
	Least   int64         // minimum number of elements that the client needs
	Most    int64         // maximum number of elements that the client pops
	Timeout time.Duration // 0 means no timeout

	TimeoutAt int // position of the timeout in the arguments

	Group  []byte        // the consumer group of XREADGROUP
	Claims bool          // XREADGROUP has the CLAIM option
	Idle   time.Duration // the minimum idle time for CLAIM

	// See redelivery.go.
	Ticket           keyspace.Ticket // if set, the pop keeps its elements
	Confirms         KeptPop         // an earlier pop of the client, whose elements it has received
	Kept             KeptPop         // set by the Answer of a pop that has kept elements
	HasConfirmedPops bool            // the cluster has reached ConfirmedPopsLevel

	popArgs [][]byte // the arguments that follow the key in the command that Pop returns
	spec    *blockingSpec
}

// Waits reports whether a call with these arguments may block. If so, Wants describes the wait.
func (c *Command) Waits(args [][]byte) bool {
	return c.blockSpec != nil && (c.blockSpec.mayBlock == nil || c.blockSpec.mayBlock(args))
}

// Wants parses the arguments of a blocking command. The caller has checked the arity. On failure it writes the error
// and returns false.
func (c *Command) Wants(args [][]byte, w reply.Writer) (x Wanted, ok bool) {
	ok = x.Parse(c, args, w)
	return x, ok
}

// Parse sets x to the result of Command.Wants, without allocating one.
func (x *Wanted) Parse(c *Command, args [][]byte, w reply.Writer) (ok bool) {
	*x = Wanted{Kind: c.blockSpec.kind, Most: 1, Gone: c.blockSpec.awaitsDelete, spec: c.blockSpec}
	if x.TimeoutAt, ok = c.blockSpec.parse(x, args, w); ok && x.Timeout == 0 {
		x.Timeout, ok = timeoutArg(w, args[x.TimeoutAt])
	}
	return ok
}

// Pop returns the non-blocking command that serves the client from key. Its reply must be written to an Answer.
func (x *Wanted) Pop(key []byte) (cmd *Command, args [][]byte) {
	args = make([][]byte, 0, 3+len(x.popArgs)) // which leaves room for a ticket, except with a number of keys
	args = append(args, []byte(x.spec.popCommand))
	if x.spec.hasNumKeys {
		args = append(args, []byte("1"))
	}
	args = append(args, key)
	mode := plainAtMostOnce
	if x.HasConfirmedPops {
		mode = blockingAtMostOnce
	}
	return withTicketAfter(Lookup(args[0]), append(args, x.popArgs...), x.Ticket, mode, &x.Confirms)
}

// Moves reports whether the popped elements are pushed to another key.
func (x *Wanted) Moves() bool { return len(x.popArgs) > 0 && !x.spec.hasNumKeys && !x.Gone }

// Met reports whether a key of the given type can serve the client. value.None stands for a missing key.
func (x *Wanted) Met(kind value.Kind) bool {
	if x.Gone {
		return kind == value.None
	}
	return kind == x.Kind
}

// parseBlockingPop parses the arguments "key... timeout" of BLPOP, BRPOP, BZPOPMIN and BZPOPMAX.
func parseBlockingPop(x *Wanted, args [][]byte, _ reply.Writer) (timeoutAt int, ok bool) {
	last := len(args) - 1
	x.Keys = args[1:last]
	return last, true
}

// parseBlockingMove parses the arguments of BLMOVE and BRPOPLPUSH.
func parseBlockingMove(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	last := len(args) - 1
	x.Keys, x.popArgs = args[1:2], args[2:last]
	for _, end := range args[3:last] {
		if _, ok := listEndArg(w, end); !ok {
			return 0, false
		}
	}
	return last, true
}

// parseBLMPop parses the arguments of BLMPOP.
func parseBLMPop(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	return parseBlockingMultiPop(x, args, w, func(where []byte) bool {
		_, ok := listEndArg(w, where)
		return ok
	})
}

// parseBZMPop parses the arguments of BZMPOP.
func parseBZMPop(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	return parseBlockingMultiPop(x, args, w, func(where []byte) bool {
		if isWord(where, "MIN") || isWord(where, "MAX") {
			return true
		}
		w.Error(reply.Syntax)
		return false
	})
}

// parseBlockingMultiPop parses "timeout numkeys key... where [COUNT count]". isEnd validates where, and writes the
// error if it is invalid.
func parseBlockingMultiPop(x *Wanted, args [][]byte, w reply.Writer, isEnd func(where []byte) bool) (timeoutAt int, ok bool) {
	if x.Keys, x.popArgs, ok = numKeysArgs(w, args[2:]); !ok || !isEnd(x.popArgs[0]) {
		return 0, false
	}
	x.Most, ok = countOptionArg(w, x.popArgs[1:])
	return 1, ok
}

// timeoutArg parses a timeout in seconds and rounds it up to milliseconds. On failure it writes the error and returns
// false.
func timeoutArg(w reply.Writer, arg []byte) (d time.Duration, ok bool) {
	if seconds, ok := parseShortUint(arg); ok {
		return time.Duration(seconds) * time.Second, true
	}
	seconds, ok := value.ParseLongDouble(arg)
	if !ok {
		w.Error("ERR timeout is not a float or out of range")
		return 0, false
	}
	millis := math.Ceil(seconds.Float64() * 1000)
	if millis < 0 {
		w.Error("ERR timeout is negative")
		return 0, false
	}
	if millis >= math.MaxInt64 {
		w.Error("ERR timeout is out of range")
		return 0, false
	}
	if millis > float64(math.MaxInt64/time.Millisecond) { // more than about 292 years: no timeout
		return 0, true
	}
	return time.Duration(millis) * time.Millisecond, true
}

// parseShortUint parses an unsigned integer of up to nine digits. It is the fast path of timeoutArg.
func parseShortUint(arg []byte) (n int, ok bool) {
	if len(arg) == 0 || len(arg) > 9 {
		return 0, false
	}
	for _, c := range arg {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = 10*n + int(c-'0')
	}
	return n, true
}

// popWithoutBlocking is the handler of the blocking pop and move commands, for contexts that cannot block. It pops from
// the first key that exists, or writes the timeout reply.
func popWithoutBlocking(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	x, ok := Lookup(args[0]).Wants(args, w)
	if !ok {
		return
	}
	for _, key := range x.Keys {
		switch tx.Kind(tx.DB(), key) {
		case value.None:
			continue
		case x.Kind:
			cmd, args := x.Pop(key)
			a := AnswerIn(x.Form(), key, w)
			if cmd.Run(tx, args, a); a.Nothing { // the key has too few elements
				w.NullArray()
			}
		default:
			w.Error(reply.WrongType)
		}
		return
	}
	if x.spec.nullBulk {
		w.Null()
		return
	}
	w.NullArray()
}

// Answer is a reply.Writer that converts the reply of the command from Wanted.Pop to the reply of the blocking command.
type Answer struct {
	reply.Writer
	// Nothing is set if there was nothing to pop. No reply has been written in that case.
	Nothing bool
	// WrongType is set if the reply is a WRONGTYPE error. It refers to the destination of a move, unless the source
	// changed after it was checked.
	WrongType bool

	key      []byte
	form     replyForm
	arrayLen int      // length of the array whose header formLock has withheld
	kept     *KeptPop // Wanted.Kept, or nil
}

// Answer returns the writer for the reply of Pop(key). It writes the converted reply to w.
func (x *Wanted) Answer(key []byte, w reply.Writer) *Answer {
	return &Answer{Writer: w, key: key, form: x.spec.form, kept: &x.Kept}
}

// Form identifies how Answer converts a reply. Its values are logged.
func (x *Wanted) Form() uint8 {
	if x.spec == nil { // a read of streams
		return uint8(formUnchanged)
	}
	return uint8(x.spec.form)
}

// AnswerIn is Wanted.Answer for a replica that knows only the form.
func AnswerIn(form uint8, key []byte, w reply.Writer) *Answer {
	return &Answer{Writer: w, key: key, form: replyForm(form)}
}

// Bulk implements reply.Writer.
func (a *Answer) Bulk(b []byte) {
	switch a.form {
	case formKeyAndElement:
		a.beginWithKey(2)
	case formDiscard:
		return
	}
	a.Writer.Bulk(b)
}

// Int implements reply.Writer.
func (a *Answer) Int(n int64) {
	switch {
	case a.form == formDiscard:
		return
	case a.form == formLock && n == 0:
		a.form, a.Nothing = formDiscard, true
		return
	case a.form == formLock:
		a.form = formUnchanged
		a.Writer.Array(a.arrayLen)
	}
	a.Writer.Int(n)
}

// Array implements reply.Writer.
func (a *Answer) Array(n int) {
	switch a.form {
	case formKeyInArray:
		a.beginWithKey(n + 1)
		return
	case formLock:
		a.arrayLen = n
		return
	}
	a.Writer.Array(n)
}

// beginWithKey writes the header of an array of n elements, followed by the key. The rest of the reply passes through
// unchanged.
func (a *Answer) beginWithKey(n int) {
	a.form = formUnchanged
	a.Writer.Array(n)
	a.Writer.Bulk(a.key)
}

// Pairs implements reply.Writer. Without a count, ZPOPMIN and ZPOPMAX call it only if the sorted set is empty.
func (a *Answer) Pairs(int) { a.Nothing = true }

// Null implements reply.Writer.
func (a *Answer) Null() { a.Nothing = true }

// NullArray implements reply.Writer.
func (a *Answer) NullArray() { a.Nothing = true }

// Error implements reply.Writer.
func (a *Answer) Error(msg string) {
	a.WrongType = msg == reply.WrongType
	a.Writer.Error(msg)
}
