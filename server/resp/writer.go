package resp

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/spool"
)

// Writer appends replies to Buf. It implements reply.Writer for both protocol versions: in RESP2, shapes that it does
// not have take the form that Redis 7.0 gives them.
//
// Byte slices are copied. Without a Spool, the owner may take, replace or cut Buf at any time between two replies.
type Writer struct {
	Buf []byte
	// RESP3 selects the protocol version.
	RESP3 bool
	// Spool, if set, takes the output whenever Buf grows long. Buf then holds only the end of the output, and the owner uses EndReply,
	// Output, Truncate and Reset.
	Spool *spool.Pool

	spooling
	errors       int
	errorCode    string
	hits, misses int
	messages     []Message
	missed       []Missed
	denied       []Denied
	offer        Offer
	offered      bool
	yielded      bool

	// Calls is told of the commands that scripts call; nil: nobody is.
	Calls Calls
}

// Calls takes what reply.Calls tells of calls.
type Calls interface {
	Calling()
	Called(db int, args [][]byte, ran bool, failure string)
}

// Offer is what a command has said of a value that the client may be given the right to build.
type Offer struct {
	At      int   // where in the output the token stands, and a time behind it
	Missing bool  // there is no value
	Left    int64 // for how many milliseconds there is one
	Ends    int64 // when the key's time is over, Unix milliseconds; 0: there is no key
}

// Denied is what a script's user was not allowed.
type Denied struct {
	Denial uint8 // of package rights
	Object string
}

// mostDenied bounds what is kept of one script's denials.
const mostDenied = 16

// Missed is a key that a read has not found.
type Missed struct {
	DB  int
	Key []byte
}

// Message is what a script has published.
type Message struct {
	Shard         bool // Channel is a shard channel
	Channel, Text []byte
}

var _ reply.Writer = (*Writer)(nil)

// Errors returns how many errors have been written since the last ResetErrors.
func (w *Writer) Errors() int { return w.errors }

// ErrorCode returns the code of the last error ("WRONGTYPE"), as it is counted in INFO's errorstats, or "".
func (w *Writer) ErrorCode() string { return w.errorCode }

// ResetErrors makes Errors count from zero again.
func (w *Writer) ResetErrors() { w.errors, w.errorCode = 0, "" }

// Calling implements reply.Calls.
func (w *Writer) Calling() {
	if w.Calls != nil {
		w.Calls.Calling()
	}
}

// Called implements reply.Calls.
func (w *Writer) Called(db int, args [][]byte, ran bool, failure string) {
	if w.Calls != nil {
		w.Calls.Called(db, args, ran, failure)
	}
}

// ErrorAgain implements reply.Calls. The error has no code, so that it is not counted once more.
func (w *Writer) ErrorAgain(msg string) {
	w.Error(msg)
	w.errorCode = ""
}

// Denied implements reply.Denials: it keeps the first few.
func (w *Writer) Denied(denial uint8, object string) {
	if len(w.denied) < mostDenied {
		w.denied = append(w.denied, Denied{denial, object})
	}
}

// TakeDenied returns what Denied has kept since it was called last.
func (w *Writer) TakeDenied() (list []Denied) {
	list, w.denied = w.denied, nil
	return list
}

// Yield implements reply.Yields.
func (w *Writer) Yield() { w.yielded = true }

// TakeYielded reports whether Yield was called since the last call of TakeYielded.
func (w *Writer) TakeYielded() (yielded bool) {
	yielded, w.yielded = w.yielded, false
	return yielded
}

// MayBuild implements reply.Builder: it keeps the offer.
func (w *Writer) MayBuild(missing bool, left, ends int64) {
	w.offer, w.offered = Offer{w.Len(), missing, left, ends}, true
}

// TakeOffer returns what MayBuild has kept since it was called last.
func (w *Writer) TakeOffer() (o Offer, ok bool) {
	o, ok = w.offer, w.offered
	w.offered = false
	return o, ok
}

// Looked implements reply.Lookups: it adds up.
func (w *Writer) Looked(hits, misses int) { w.hits, w.misses = w.hits+hits, w.misses+misses }

// TakeLookups returns what Looked has added up since it was called last.
func (w *Writer) TakeLookups() (hits, misses int) {
	hits, misses = w.hits, w.misses
	w.hits, w.misses = 0, 0
	return hits, misses
}

// Missed implements reply.Lookups: it keeps the key.
func (w *Writer) Missed(db int, key []byte) { w.missed = append(w.missed, Missed{db, key}) }

// TakeMissed returns the keys that Missed has kept since it was called last.
func (w *Writer) TakeMissed() (keys []Missed) {
	keys, w.missed = w.missed, nil
	return keys
}

// Publish implements reply.Publisher: it keeps the message.
func (w *Writer) Publish(shard bool, channel, text []byte) {
	w.messages = append(w.messages, Message{shard, bytes.Clone(channel), bytes.Clone(text)})
}

// TakeMessages returns the messages that Publish has kept since it was called last.
func (w *Writer) TakeMessages() (list []Message) {
	list, w.messages = w.messages, nil
	return list
}

// Bulk implements reply.Writer.
func (w *Writer) Bulk(b []byte) {
	if w.overflows(len(b)) {
		w.spillBulk(b)
		return
	}
	w.Buf = redcon.AppendBulk(w.Buf, b)
}

// BulkString implements reply.Writer.
func (w *Writer) BulkString(s string) {
	w.limitBuf()
	w.Buf = redcon.AppendBulkString(w.Buf, s)
}

// Simple implements reply.Writer.
func (w *Writer) Simple(s string) { w.Buf = redcon.AppendString(w.Buf, s) }

// Error implements reply.Writer. Line ends within msg become spaces.
func (w *Writer) Error(msg string) {
	w.errors++
	w.errorCode = errorCode(msg)
	w.Buf = redcon.AppendError(w.Buf, msg)
}

// ErrorCodeOf is the code that an error counts under.
func ErrorCodeOf(msg string) string { return errorCode(msg) }

// errorCode returns the first word of msg; a message without one counts as ERR, as in Redis. Line ends are sent as spaces.
func errorCode(msg string) string {
	const longest = 31
	i := strings.IndexAny(msg[:min(len(msg), longest)], " \r\n")
	if i < 0 {
		return "ERR"
	}
	return msg[:i]
}

// Int implements reply.Writer.
func (w *Writer) Int(n int64) {
	w.limitBuf()
	w.Buf = redcon.AppendInt(w.Buf, n)
}

// Double implements reply.Writer, with the fewest digits that say which number it is.
func (w *Writer) Double(f float64) {
	var digits [32]byte
	w.Decimal(reply.AppendDouble(digits[:0], f))
}

// Is3 implements reply.Versioned.
func (w *Writer) Is3() bool { return w.RESP3 }

// Decimal implements reply.Decimals.
func (w *Writer) Decimal(digits []byte) {
	w.limitBuf()
	if !w.RESP3 {
		w.Buf = redcon.AppendBulk(w.Buf, digits)
		return
	}
	w.Buf = append(w.Buf, ',')
	w.Buf = append(w.Buf, digits...)
	w.Buf = append(w.Buf, '\r', '\n')
}

// Null implements reply.Writer.
func (w *Writer) Null() {
	if w.RESP3 {
		w.Buf = append(w.Buf, "_\r\n"...)
		return
	}
	w.Buf = redcon.AppendNull(w.Buf)
}

// NullArray implements reply.Writer.
func (w *Writer) NullArray() {
	if w.RESP3 {
		w.Buf = append(w.Buf, "_\r\n"...)
		return
	}
	w.Buf = append(w.Buf, "*-1\r\n"...)
}

// Bool implements reply.Writer.
func (w *Writer) Bool(b bool) {
	switch {
	case w.RESP3 && b:
		w.Buf = append(w.Buf, "#t\r\n"...)
	case w.RESP3:
		w.Buf = append(w.Buf, "#f\r\n"...)
	case b:
		w.Buf = append(w.Buf, ":1\r\n"...)
	default:
		w.Buf = append(w.Buf, ":0\r\n"...)
	}
}

// Array implements reply.Writer.
func (w *Writer) Array(n int) { w.Buf = redcon.AppendArray(w.Buf, n) }

// Map implements reply.Writer.
func (w *Writer) Map(n int) {
	if !w.RESP3 {
		n *= 2
	}
	w.aggregate('%', n)
}

// Pairs implements reply.Writer.
func (w *Writer) Pairs(n int) {
	if !w.RESP3 {
		n *= 2
	}
	w.Array(n)
}

// Pair implements reply.Writer.
func (w *Writer) Pair() {
	if w.RESP3 {
		w.Array(2)
	}
}

// Keyed implements reply.Writer.
func (w *Writer) Keyed(n int) { w.aggregate('%', n) }

// Key implements reply.Writer.
func (w *Writer) Key() {
	if !w.RESP3 {
		w.Array(2)
	}
}

// Set implements reply.Writer.
func (w *Writer) Set(n int) { w.aggregate('~', n) }

// Push announces n elements that answer no command (pub/sub messages, invalidations): an array in RESP2.
func (w *Writer) Push(n int) { w.aggregate('>', n) }

// aggregate writes a header that is RESP3's only; in RESP2 it is an array's.
func (w *Writer) aggregate(kind byte, n int) {
	if !w.RESP3 {
		kind = '*'
	}
	w.Buf = append(w.Buf, kind)
	w.Buf = strconv.AppendInt(w.Buf, int64(n), 10)
	w.Buf = append(w.Buf, '\r', '\n')
}

// Verbatim implements reply.Writer.
func (w *Writer) Verbatim(format, text string) {
	if !w.RESP3 {
		w.Buf = redcon.AppendBulkString(w.Buf, text)
		return
	}
	if len(format) != 3 { // a script may give any format, and clients expect three bytes
		format = (format + "   ")[:3]
	}
	w.Buf = append(w.Buf, '=')
	w.Buf = strconv.AppendInt(w.Buf, int64(len(format)+1+len(text)), 10)
	w.Buf = append(w.Buf, '\r', '\n')
	w.Buf = append(w.Buf, format...)
	w.Buf = append(w.Buf, ':')
	w.Buf = append(w.Buf, text...)
	w.Buf = append(w.Buf, '\r', '\n')
}

// BigNumber writes an integer of any size, given in decimal: a bulk string in RESP2.
func (w *Writer) BigNumber(decimal string) {
	if !w.RESP3 {
		w.Buf = redcon.AppendBulkString(w.Buf, decimal)
		return
	}
	w.Buf = append(w.Buf, '(')
	w.Buf = append(w.Buf, decimal...)
	w.Buf = append(w.Buf, '\r', '\n')
}
