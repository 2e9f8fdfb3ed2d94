package command

import (
	"bytes"
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// scanCommands iterate over the keyspace.
var scanCommands = []Command{
	{
		Name: "KEYS", Arity: 2, Flags: ReadOnly | LongRead, Do: keys, Traits: GivesUpIfLong | coversKeyspace | copiesElements,
		Group: "generic", Since: "1.0.0", Summary: "Returns all keys that match a glob pattern.",
		Syntax: "pattern", Complexity: "O(N)",
		Extra: "dangerous", Tips: []string{"request_policy:all_shards", "nondeterministic_output_order"},
	},
	{
		Name: "RANDOMKEY", Arity: 1, Flags: ReadOnly, Do: randomKey, Traits: coversKeyspace,
		Group: "generic", Since: "1.0.0", Summary: "Returns a random key of the selected database.",
		Complexity: "O(1)", Tips: []string{"request_policy:all_shards", "response_policy:special", "nondeterministic_output"},
	},
	{
		Name: "SCAN", Arity: -2, Flags: ReadOnly, Do: scan, Traits: coversKeyspace | copiesElements,
		Group: "generic", Since: "2.8.0", Summary: "Iterates over the keys of the selected database with a cursor.",
		Syntax: "cursor [MATCH pattern] [COUNT count] [TYPE type@6.0.0]", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output", "request_policy:special", "response_policy:special"},
	},
}

const (
	// defaultScanCount is the number of keys that SCAN visits if COUNT is absent.
	defaultScanCount = 10
	// maxScanCount caps COUNT, so that one call cannot stall an event loop. COUNT is only a hint, and the client
	// continues from the cursor.
	maxScanCount = 10_000
	// keysBatchSize is the number of keys that KEYS visits in one scan step.
	keysBatchSize = 1_000
	// bytesPerListed is the work of passing one element of a reply to a script, in bytes.
	bytesPerListed = 128
)

// keyList collects copies of keys or members during a scan, whose slices are valid only in the callback.
type keyList struct {
	bytes []byte
	ends  []int
}

func (l *keyList) add(key []byte) {
	l.bytes = append(l.bytes, key...)
	l.ends = append(l.ends, len(l.bytes))
}

// all iterates over the keys in insertion order.
func (l *keyList) all(yield func(key []byte) bool) {
	from := 0
	for _, end := range l.ends {
		if !yield(l.bytes[from:end:end]) {
			return
		}
		from = end
	}
}

// reply writes the keys as an array.
func (l *keyList) reply(w reply.Writer) {
	w.Array(len(l.ends))
	for key := range l.all {
		w.Bulk(key)
	}
}

// replyList writes the elements of found as an array.
func replyList(tx *keyspace.Tx, found *reply.List, w reply.Writer) {
	w.Array(found.Len())
	tx.Compute(found.Len()*bytesPerListed, found.Flush)
}

// replyScan writes the reply of SCAN, HSCAN, SSCAN or ZSCAN: the next cursor and the elements found.
func replyScan(tx *keyspace.Tx, found *reply.List, next uint64, w reply.Writer) {
	w.Array(2)
	w.BulkString(strconv.FormatUint(next, 10))
	replyList(tx, found, w)
}

// keyPattern is a glob pattern. nil stands for "*" and matches every name, including the empty name, which no other
// pattern matches.
type keyPattern []byte

// newKeyPattern returns the pattern for a KEYS or MATCH argument.
func newKeyPattern(arg []byte) keyPattern {
	if string(arg) == "*" {
		return nil
	}
	if arg == nil {
		return keyPattern{}
	}
	return arg
}

// prefix returns the bytes before the pattern's first special character.
func (p keyPattern) prefix() []byte {
	if i := bytes.IndexAny(p, `*?[\`); i >= 0 {
		return p[:i]
	}
	return p
}

// slot returns the slot of all keys that match, if the pattern's prefix has a hash tag.
func (p keyPattern) slot() (slot int, ok bool) {
	prefix := p.prefix()
	_, rest, _ := bytes.Cut(prefix, []byte("{"))
	return int(keyspace.Slot(prefix)), bytes.IndexByte(rest, '}') > 0
}

// skippablePrefix returns a prefix without which a key need not be compared with the pattern. A script is charged for every
// comparison, so it skips none.
func (p keyPattern) skippablePrefix(tx *keyspace.Tx) []byte {
	if tx.Called() {
		return nil
	}
	return p.prefix()
}

func keys(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if tx.Mode() == keyspace.Reading && tx.MaxLen(tx.DB()) > keysBatchSize {
		tx.GiveUp()
		return
	}
	pattern := newKeyPattern(args[1])
	match, prefix := newGlobMatcher(tx, pattern), pattern.skippablePrefix(tx)
	found := reply.NewList(w)
	defer found.Close()
	for cursor := uint64(0); ; {
		cursor = tx.ScanPrefix(tx.DB(), cursor, keysBatchSize, prefix, func(key []byte, _ keyspace.Entry) {
			if match.matches(key) {
				found.Add(key)
			}
		})
		if cursor == 0 || match.done() {
			break
		}
		if tx.Mode() == keyspace.Reading { // the tables hold many deleted keys
			tx.GiveUp()
			return
		}
	}
	if !match.replyIfFailed(w) {
		replyList(tx, &found, w)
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

// minColdScanCount replaces the default COUNT, and others up to it, if not all keys are in memory. Each page then needs a worker and
// an iterator of the store, which cost as much as dozens of keys.
const minColdScanCount = 100

func scan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[1])
	if !ok {
		w.Error(errInvalidCursor)
		return
	}
	o, ok := parseScanOptions(tx, w, args[2:], scanKeys)
	if !ok {
		return
	}
	found := reply.NewList(w)
	defer found.Close()
	match := newGlobMatcher(tx, o.pattern)
	first, last := 0, keyspace.SlotCount-1
	if slot, ok := o.pattern.slot(); ok && tx.Level() >= levelTaggedScans {
		first, last = slot, slot
	}
	if o.count >= defaultScanCount && tx.MayScanStore() {
		o.count = max(o.count, minColdScanCount)
	}
	prefix := o.pattern.skippablePrefix(tx)
	visit := func(key []byte, e keyspace.Entry) {
		if match.matches(key) && (o.kind == nil || isTypeName(o.kind, e.Kind.String())) {
			found.Add(key)
		}
	}
	next := match.scan(cursor, o.count, func(cursor uint64, count int) uint64 {
		next := tx.ScanPrefix(tx.DB(), max(cursor, keyspace.SlotCursor(first)), count, prefix, visit)
		if keyspace.CursorSlot(next) > last {
			return 0
		}
		return next
	})
	if !match.replyIfFailed(w) {
		replyScan(tx, &found, next, w)
	}
}

// isTypeName reports whether the argument of TYPE names a type.
func isTypeName(arg []byte, name string) bool {
	return string(arg) == name || bytes.EqualFold(arg, []byte(name))
}

const errInvalidCursor = "ERR invalid cursor"

// scanTarget identifies a scan command, which determines the options that are accepted.
type scanTarget int

const (
	scanKeys scanTarget = iota // SCAN
	scanHash                   // HSCAN
	scanSet                    // SSCAN
	scanZSet                   // ZSCAN
)

// scanOptions are the options of SCAN, HSCAN, SSCAN and ZSCAN.
type scanOptions struct {
	count    int
	pattern  keyPattern
	kind     []byte // TYPE of SCAN; nil matches any type
	noValues bool   // NOVALUES of HSCAN, NOSCORES of ZSCAN
}

// parseScanOptions parses the arguments after the cursor. On failure it writes the error and returns false.
func parseScanOptions(tx *keyspace.Tx, w reply.Writer, args [][]byte, target scanTarget) (o scanOptions, ok bool) {
	o.count = defaultScanCount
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
			o.count = int(min(count, maxScanCount))
		case more && isWord(args[0], "MATCH"):
			o.pattern = newKeyPattern(args[1])
		case more && target == scanKeys && isWord(args[0], "TYPE"):
			o.kind = args[1]
		case isWord(args[0], "NOVALUES"):
			if target != scanHash {
				w.Error("ERR NOVALUES option can only be used in HSCAN")
				return o, false
			}
			o.noValues, took = true, 1
		case isWord(args[0], "NOSCORES") && tx.Level() >= levelNoScores:
			if target != scanZSet {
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

// cursorArg parses a cursor like Redis, which uses strtoul: a sign is allowed, the empty string is 0, and a NUL ends
// the number. Leading white space is rejected.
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
