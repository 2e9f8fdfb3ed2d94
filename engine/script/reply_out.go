package script

import (
	"math"
	"strings"

	"github.com/larder-db/larder/engine/reply"
)

// The fields that mark a table as a reply type other than an array.
var (
	fieldErr         = constant("err")
	fieldOK          = constant("ok")
	fieldDouble      = constant("double")
	fieldMap         = constant("map")
	fieldSet         = constant("set")
	fieldBig         = constant("big_number")
	fieldVerbatim    = constant("verbatim_string")
	fieldFormat      = constant("format")
	fieldString      = constant("string")
	fieldIgnoreStats = constant("ignore_error_stats_update")
)

const (
	// replyStackSlots is the number of Lua stack slots that redis-server's conversion may use. Each level of an array
	// takes one, and each level of a map three.
	replyStackSlots   = 8000
	replyStackReserve = 4
	replyStackBase    = 2

	replyHeaderSize = 16 // bytes charged for a number in a reply, or for a string's header
)

// replyEncoder writes a script's return value as a reply.
type replyEncoder struct {
	s      *State
	to     reply.Writer
	resp3  bool // the script has called redis.setresp(3)
	dryRun bool
}

// writeReply converts v to a reply as redis-server does. A reply can be much larger than its table, which may refer to
// one string or to itself many times, so a dry run first charges the whole cost. The second pass cannot be aborted, so
// no reply is left incomplete.
func (s *State) writeReply(v Value, to reply.Writer) {
	o := replyEncoder{s: s, to: to, resp3: s.resp3}
	if v.isTable() {
		o.to, o.dryRun = &s.meter, true
		o.value(v, replyStackBase)
		o.to, o.dryRun = to, false
	}
	steps := s.steps
	s.steps = math.MaxInt
	o.value(v, replyStackBase)
	s.steps = steps
}

// replyMeter is the reply.Writer of the dry run. It charges for strings and writes nothing.
type replyMeter struct {
	reply.Writer
	s *State
}

func (t *replyMeter) Bulk(b []byte)             { t.s.charge(len(b)) }
func (t *replyMeter) BulkString(s string)       { t.s.charge(len(s)) }
func (t *replyMeter) Simple(s string)           { t.s.charge(len(s)) }
func (t *replyMeter) Error(message string)      { t.s.charge(len(message)) }
func (t *replyMeter) Verbatim(format, s string) { t.s.charge(len(format) + len(s)) }

// value writes v. used is the number of Lua stack slots that redis-server would be using.
func (o *replyEncoder) value(v Value, used int) {
	if o.dryRun {
		o.s.spendSteps(1)
		o.s.charge(replyHeaderSize)
	}
	if used+replyStackReserve > replyStackSlots {
		o.to.Error("ERR reached lua stack limit")
		return
	}
	switch v.kind() {
	case kindString:
		o.to.Bulk(v.bytes())
	case kindNumber:
		o.to.Int(toInt64(v.float()))
	case kindTrue, kindFalse:
		o.boolean(v.kind() == kindTrue)
	case kindTable:
		o.table(v.table(), used)
	default:
		o.to.Null()
	}
}

func (o *replyEncoder) boolean(b bool) {
	switch {
	case o.resp3:
		o.to.Bool(b)
	case b:
		o.to.Int(1)
	default:
		o.to.Null()
	}
}

// writeError writes message as the reply for the error table t. The error of a redis.call is marked as a repeat,
// because it was already reported when the host returned it.
func writeError(to reply.Writer, t *table, message string) {
	if calls, ok := to.(reply.Calls); ok && t.isCallError() {
		calls.ErrorAgain(message)
		return
	}
	to.Error(message)
}

// isCallError reports whether t is the error reply of a redis.call. It spends no steps, because not every replica calls
// it.
func (t *table) isCallError() bool {
	for i := range t.nodes {
		if n := &t.nodes[i]; n.key.isString() && n.key.str() == "ignore_error_stats_update" && !n.val.falsy() {
			return true
		}
	}
	return false
}

// oneLine makes s valid in a status or an error reply: it cuts s at a zero byte and replaces line breaks with spaces.
func oneLine(s string) string {
	if s = cString(s); strings.ContainsAny(s, "\r\n") {
		return strings.NewReplacer("\r", " ", "\n", " ").Replace(s)
	}
	return s
}

// table writes t as the reply type that its fields select, or else as an array that ends before the first nil.
func (o *replyEncoder) table(t *table, used int) {
	if len(t.nodes) > 0 {
		if v := t.field(o.s, fieldErr); v.isString() {
			writeError(o.to, t, oneLine(v.owned()))
			return
		}
		if v := t.field(o.s, fieldOK); v.isString() {
			o.to.Simple(oneLine(v.owned()))
			return
		}
		if v := t.field(o.s, fieldDouble); v.isNumber() {
			o.to.Double(v.float())
			return
		}
		if v := t.field(o.s, fieldMap); v.isTable() {
			o.to.Map(o.count(v.table()))
			o.pairs(v.table(), used, true)
			return
		}
		if v := t.field(o.s, fieldSet); v.isTable() {
			o.to.Set(o.count(v.table()))
			o.pairs(v.table(), used, false)
			return
		}
		if v := t.field(o.s, fieldBig); v.isString() {
			o.to.BulkString(oneLine(v.owned()))
			return
		}
		if v := t.field(o.s, fieldVerbatim); v.isTable() {
			format, s := v.table().field(o.s, fieldFormat), v.table().field(o.s, fieldString)
			if format.isString() && s.isString() {
				o.to.Verbatim(format.owned(), s.owned())
				return
			}
		}
	}
	n := 0
	for !t.at(o.s, n+1).isNil() {
		n++
	}
	o.to.Array(n)
	for i := 1; i <= n; i++ {
		o.value(t.at(o.s, i), used+1)
	}
}

// count returns the number of keys in t.
func (o *replyEncoder) count(t *table) int {
	n := 0
	for k, _, _ := t.next(o.s, Value{}); !k.isNil(); k, _, _ = t.next(o.s, k) {
		n++
	}
	return n
}

// pairs writes the keys of t, each followed by its value if withValues is set.
func (o *replyEncoder) pairs(t *table, used int, withValues bool) {
	for k, v, _ := t.next(o.s, Value{}); !k.isNil(); k, v, _ = t.next(o.s, k) {
		if withValues {
			o.value(k, used+4)
			o.value(v, used+3)
		} else {
			o.value(k, used+3)
		}
	}
}
