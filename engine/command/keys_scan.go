package command

import (
	"bytes"
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// The commands that walk the key space.
var scanCommands = []Command{
	{
		Name: "KEYS", Arity: 2, Flags: ReadOnly | LongRead, Do: keys,
		Group: "generic", Since: "1.0.0", Summary: "Lists all keys that match a pattern.",
		Syntax: "pattern", Complexity: "O(N)",
		Extra: "dangerous", Tips: []string{"request_policy:all_shards", "nondeterministic_output_order"},
	},
	{
		Name: "RANDOMKEY", Arity: 1, Flags: ReadOnly, Do: randomKey,
		Group: "generic", Since: "1.0.0", Summary: "Returns a key chosen at random.",
		Complexity: "O(1)", Tips: []string{"request_policy:all_shards", "response_policy:special", "nondeterministic_output"},
	},
	{
		Name: "SCAN", Arity: -2, Flags: ReadOnly, Do: scan,
		Group: "generic", Since: "2.8.0", Summary: "Lists keys in steps, each from the cursor that the last one returned.",
		Syntax: "cursor [MATCH pattern] [COUNT count] [TYPE type@6.0.0]", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output", "request_policy:special", "response_policy:special"},
	},
}

const (
	// defaultScan is how many keys SCAN visits unless told.
	defaultScan = 10
	// mostScan bounds how many it visits whatever it is told, so that one call cannot hold up a loop. COUNT is a
	// hint: a client goes on with the cursor anyway.
	mostScan = 10_000
	// keysStep is how many keys KEYS visits at a time.
	keysStep = 1_000
)

// keyList gathers keys, or members, during a walk, which lends them only.
type keyList struct {
	bytes []byte
	ends  []int
}

func (l *keyList) add(key []byte) {
	l.bytes = append(l.bytes, key...)
	l.ends = append(l.ends, len(l.bytes))
}

// all are the keys in the order in which they were added.
func (l *keyList) all(yield func(key []byte) bool) {
	from := 0
	for _, end := range l.ends {
		if !yield(l.bytes[from:end:end]) {
			return
		}
		from = end
	}
}

// reply answers with an array of the keys.
func (l *keyList) reply(w reply.Writer) {
	w.Array(len(l.ends))
	for key := range l.all {
		w.Bulk(key)
	}
}

// replyList answers with an array of the list's elements.
func replyList(found *reply.List, w reply.Writer) {
	w.Array(found.Len())
	found.Flush()
}

// replyScan answers a step of SCAN or its kin: the cursor to go on from, and what was found.
func replyScan(found *reply.List, next uint64, w reply.Writer) {
	w.Array(2)
	w.BulkString(strconv.FormatUint(next, 10))
	replyList(found, w)
}

// keyPattern is a compiled MATCH: nil takes every key, the empty one among them, which no pattern but * itself does.
type keyPattern []byte

func newKeyPattern(arg []byte) keyPattern {
	if string(arg) == "*" {
		return nil
	}
	if arg == nil {
		return keyPattern{}
	}
	return arg
}

func keys(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	match := newMatching(tx, newKeyPattern(args[1]))
	found := reply.NewList(w)
	defer found.Close()
	for cursor := uint64(0); ; {
		cursor = tx.Scan(tx.DB(), cursor, keysStep, func(key []byte, _ keyspace.Entry) {
			if match.has(key) {
				found.Add(key)
			}
		})
		if cursor == 0 || match.done() {
			break
		}
	}
	if !match.fails(w) {
		replyList(&found, w)
	}
}

func randomKey(tx *keyspace.Tx, _ [][]byte, w reply.Writer) {
	key, ok := tx.RandomKey(tx.DB())
	if !ok {
		w.Null()
		return
	}
	w.Bulk(key)
}

func scan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[1])
	if !ok {
		w.Error(invalidCursor)
		return
	}
	o, ok := parseScanOptions(tx, w, args[2:], ofKeys)
	if !ok {
		return
	}
	found := reply.NewList(w)
	defer found.Close()
	match := newMatching(tx, o.pattern)
	next := match.walk(cursor, o.count, func(cursor uint64, count int) uint64 {
		return tx.Scan(tx.DB(), cursor, count, func(key []byte, e keyspace.Entry) {
			if match.has(key) && (o.kind == nil || bytes.EqualFold(o.kind, []byte(e.Kind.String()))) {
				found.Add(key)
			}
		})
	})
	if !match.fails(w) {
		replyScan(&found, next, w)
	}
}

const invalidCursor = "ERR invalid cursor"

// scanned is what SCAN or one of its kin walks over. Each option is for some of them.
type scanned int

const (
	ofKeys    scanned = iota // SCAN
	ofFields                 // HSCAN
	ofMembers                // SSCAN
	ofScored                 // ZSCAN
)

// scanOptions are what may follow the cursor of SCAN and its kin.
type scanOptions struct {
	count    int
	pattern  keyPattern
	kind     []byte // TYPE of SCAN; nil: any
	noValues bool   // NOVALUES of HSCAN, NOSCORES of ZSCAN
}

// parseScanOptions reads the options of a walk. Where they are wrong, it answers the error and returns false.
func parseScanOptions(tx *keyspace.Tx, w reply.Writer, args [][]byte, of scanned) (o scanOptions, ok bool) {
	o.count = defaultScan
	for len(args) > 0 {
		took := 2
		switch more := len(args) > 1; {
		case more && isWord(args[0], "COUNT"):
			count, ok := intArg(w, args[1])
			if !ok {
				return o, false
			}
			if count < 1 {
				w.Error(reply.Syntax)
				return o, false
			}
			o.count = int(min(count, mostScan))
		case more && isWord(args[0], "MATCH"):
			o.pattern = newKeyPattern(args[1])
		case more && of == ofKeys && isWord(args[0], "TYPE"):
			o.kind = args[1]
		case isWord(args[0], "NOVALUES"):
			if of != ofFields {
				w.Error("ERR NOVALUES option can only be used in HSCAN")
				return o, false
			}
			o.noValues, took = true, 1
		case isWord(args[0], "NOSCORES") && tx.Level() >= withoutScores:
			if of != ofScored {
				w.Error("ERR NOSCORES option can only be used in ZSCAN")
				return o, false
			}
			o.noValues, took = true, 1
		default:
			w.Error(reply.Syntax)
			return o, false
		}
		args = args[took:]
	}
	return o, true
}

// cursorArg reads a cursor as strtoul does, which is what Redis takes: a sign may lead, nothing at all is 0, and a
// NUL ends it. White space may not lead.
func cursorArg(arg []byte) (cursor uint64, ok bool) {
	if i := bytes.IndexByte(arg, 0); i >= 0 {
		arg = arg[:i]
	}
	if len(arg) == 0 {
		return 0, true
	}
	negative := arg[0] == '-'
	if negative || arg[0] == '+' {
		arg = arg[1:]
	}
	if len(arg) == 0 {
		return 0, false
	}
	for _, c := range arg {
		digit := uint64(c - '0')
		if digit > 9 || cursor > math.MaxUint64/10 {
			return 0, false
		}
		if cursor *= 10; cursor+digit < cursor {
			return 0, false
		}
		cursor += digit
	}
	if negative {
		cursor = -cursor
	}
	return cursor, true
}
