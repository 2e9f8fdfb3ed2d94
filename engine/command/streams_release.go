package command

import (
	"math"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// streamReleaseCommands deal with messages that are produced or delivered more than once: XCFGSET configures the
// deduplication of XADD, and XNACK releases entries for redelivery.
var streamReleaseCommands = []Command{
	{
		Name: "XCFGSET", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: xCfgSet,
		Traits: producesStream, record: byHandler,
		Group: "stream", Since: "8.6.0", Summary: "Sets how long a stream remembers idempotent IDs, and how many per producer.",
		Syntax: "key [IDMP-DURATION idmp-duration:integer] [IDMP-MAXSIZE idmp-maxsize:integer]", Complexity: "O(N), where N is the number of messages that the stream knows",
	},
	{
		Name: "XNACK", Arity: -7, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: xNack, record: byHandler,
		Group: "stream", Since: "8.8.0", Summary: "Releases pending entries so that another consumer can claim them immediately.",
		Syntax: "key group mode{SILENT|FAIL|FATAL} IDS ids(numids:integer id...) [RETRYCOUNT count] [FORCE]", Complexity: "O(M*log(N))",
	},
}

func xCfgSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	strict := tx.Level() >= levelRedis8Checks
	if strict {
		if _, ok := requireStream(tx, args[1], w); !ok {
			return
		}
	}
	if len(args) == 2 {
		w.Error("ERR At least one parameter must be specified")
		return
	}
	seconds, maxSize, ok := int64(0), int64(0), true
	for rest := args[2:]; len(rest) > 0; rest = rest[2:] {
		switch {
		case strict && len(rest) > 1 && (seconds > 0 && isWord(rest[0], "IDMP-DURATION") || maxSize > 0 && isWord(rest[0], "IDMP-MAXSIZE")):
			w.Error("ERR " + strings.ToUpper(string(rest[0])) + " specified multiple times")
			return
		case len(rest) > 1 && isWord(rest[0], "IDMP-DURATION"):
			if seconds, ok = intArg(w, rest[1]); ok && (seconds < 1 || seconds > 86400) {
				w.Error("ERR IDMP-DURATION must be between 1 and 86400 seconds")
				return
			}
		case len(rest) > 1 && isWord(rest[0], "IDMP-MAXSIZE"):
			if maxSize, ok = intArg(w, rest[1]); ok && (maxSize < 1 || maxSize > 10000) {
				w.Error("ERR IDMP-MAXSIZE must be between 1 and 10000 entries")
				return
			}
		default:
			w.Error(reply.Syntax)
			return
		}
		if !ok {
			return
		}
	}
	s, ok := requireStream(tx, args[1], w)
	if !ok {
		return
	}
	rules := s.MessageRules()
	if seconds > 0 {
		rules.Seconds = seconds
	}
	if maxSize > 0 {
		rules.Most = maxSize
	}
	tx.Regroups(false)
	tx.StoresLater()
	s.SetMessageRules(rules)
	recordXCfgSet(tx, args)
	w.Simple(reply.OK)
}

// xNackArgs holds the parsed arguments of XNACK.
type xNackArgs struct {
	ids    []value.EntryID
	silent bool  // SILENT: the last delivery does not count
	fatal  bool  // FATAL: no consumer can process the entries
	count  int64 // RETRYCOUNT; negative if absent
	force  bool  // FORCE: also release entries that are not pending

	redis8 bool // from levelRedis8Checks on, IDS may be repeated, and the IDs are parsed last
}

// parse parses the arguments after the group. On failure it writes the error and returns false.
func (x *xNackArgs) parse(args [][]byte, w reply.Writer) (ok bool) {
	x.count, x.silent, x.fatal = -1, isWord(args[0], "SILENT"), isWord(args[0], "FATAL")
	if !x.silent && !x.fatal && !isWord(args[0], "FAIL") {
		w.Error("ERR mode must be SILENT, FAIL, or FATAL")
		return false
	}
	var texts [][]byte
	for args = args[1:]; len(args) > 0; {
		switch {
		case isWord(args[0], "FORCE"):
			x.force, args = true, args[1:]
		case isWord(args[0], "RETRYCOUNT") && len(args) > 1:
			if x.count, ok = intArg(w, args[1]); !ok {
				return false
			}
			if x.count < 0 {
				w.Error("ERR Invalid RETRYCOUNT value, must be >= 0")
				return false
			}
			args = args[2:]
		case isWord(args[0], "IDS") && len(args) > 1 && (texts == nil || x.redis8):
			const badCount = "ERR numids must be a positive integer"
			n, ok := atLeastArg(w, args[1], 1, badCount)
			if !ok {
				return false
			}
			if x.redis8 && n > math.MaxInt32 {
				w.Error(badCount)
				return false
			}
			if n > int64(len(args)-2) {
				w.Error("ERR number of IDs doesn't match numids")
				return false
			}
			texts, args = args[2:2+n], args[2+n:]
			if !x.redis8 {
				if _, ok := idArgs(w, texts); !ok {
					return false
				}
			}
		default:
			w.Error("ERR Unrecognized XNACK option '" + sanitizeForError(args[0]) + "'")
			return false
		}
	}
	switch {
	case texts != nil:
		x.ids, ok = idArgs(w, texts)
		return ok
	case x.redis8:
		w.Error("ERR syntax error, expected IDS keyword")
	default:
		w.Error(reply.Syntax)
	}
	return false
}

func xNack(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	x := xNackArgs{redis8: tx.Level() >= levelRedis8Checks}
	if !x.redis8 && !x.parse(args[3:], w) {
		return
	}
	s, g, ok := openGroup(tx, args[1], args[2], w)
	if !ok || x.redis8 && !x.parse(args[3:], w) || probedIDs(tx, s, x.ids, x.force, namedGroup{Group: g}) {
		return
	}
	tx.StoresLater()
	released := 0
	for _, id := range x.ids {
		p, exists := s.Pending(g, id)
		if !exists && !(x.force && s.Has(id)) {
			continue
		}
		s.Release(g, id, x.deliveryCount(p))
		recordReleased(tx, args[1], args[2], id, x.deliveryCount(p))
		released++
	}
	w.Int(int64(released))
}

// deliveryCount returns the delivery count that p gets when it is released.
func (x *xNackArgs) deliveryCount(p collection.Pending) uint64 {
	switch {
	case x.count >= 0:
		return uint64(x.count)
	case x.fatal:
		return math.MaxInt64
	case x.silent:
		return max(p.Count, 1) - 1
	}
	return p.Count
}
