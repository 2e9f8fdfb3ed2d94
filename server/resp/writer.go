package resp

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

// Writer appends encoded replies to Buf. It implements reply.Writer for both protocol versions. In RESP2, the types
// that exist only in RESP3 are encoded as Redis 7.0 encodes them.
//
// Writer copies the byte slices that it writes. Without a Spool, the owner may take, replace or truncate Buf between
// replies.
type Writer struct {
	Buf []byte
	// RESP3 selects the protocol version.
	RESP3 bool
	// Spool, if set, receives the output whenever Buf grows large. Buf then holds only the tail of the output, so the
	// owner must use EndReply, Output, Truncate and Reset.
	Spool *spool.Pool
	// Overdraws is spool.Buffer.Overdraws for the current reply.
	Overdraws bool

	spoolState
	errorCount   int
	errorCode    string
	hits, misses int
	messages     []Message
	missed       []Missed
	denied       []Denied
	offer        Offer
	hasOffer     bool
	yielded      bool

	// Calls, if not nil, is notified of the commands that scripts call.
	Calls Calls
}

// Calls receives the notifications of reply.Calls: Calling before a script calls a command, and Called afterwards.
type Calls interface {
	Calling(db int)
	Catching()
	Called(db int, args [][]byte, ran bool, failure string)
}

// Offer describes a CACHE.FETCH reply for which the client may be granted a lease to build the value.
type Offer struct {
	At      int   // output offset of the placeholder for the lease token, which a duration follows
	Missing bool  // the key has no usable value
	Left    int64 // remaining lifetime of the value in milliseconds
	Ends    int64 // the key's expiry time in Unix milliseconds, or 0 if the key does not exist
}

// Denied describes a command, key or channel that a script's user had no permission for.
type Denied struct {
	Denial uint8 // a rights.Denial
	Object string
}

// maxDenials is the maximum number of denials recorded for one script.
const maxDenials = 16

// Missed is a key that a read did not find.
type Missed struct {
	DB  int
	Key []byte
}

// Message is a pub/sub message that a script published.
type Message struct {
	Shard         bool // Channel is a shard channel
	Channel, Text []byte
}

var _ reply.Writer = (*Writer)(nil)

// Errors returns the number of errors written since the last ResetErrors.
func (w *Writer) Errors() int { return w.errorCount }

// ErrorCode returns the last error's code for INFO errorstats, such as "WRONGTYPE", or "" if there is none to count.
func (w *Writer) ErrorCode() string { return w.errorCode }

// ResetErrors clears the error count and the error code.
func (w *Writer) ResetErrors() { w.errorCount, w.errorCode = 0, "" }

// HasNotes reports whether the writer has recorded an error, a missed key, a denial or a message.
func (w *Writer) HasNotes() bool {
	return w.errorCount|len(w.missed)|len(w.denied)|len(w.messages) != 0
}

// DropNotes forgets all that the writer has recorded beside its output.
func (w *Writer) DropNotes() {
	w.hits, w.misses, w.hasOffer = 0, 0, false
	if w.HasNotes() {
		w.errorCount, w.errorCode, w.missed, w.denied, w.messages, w.yielded = 0, "", nil, nil, nil, false
	}
}

// Calling implements reply.Calls.
func (w *Writer) Calling(db int) {
	if w.Calls != nil {
		w.Calls.Calling(db)
	}
}

// Catching implements reply.Calls.
func (w *Writer) Catching() {
	if w.Calls != nil {
		w.Calls.Catching()
	}
}

// Called implements reply.Calls.
func (w *Writer) Called(db int, args [][]byte, ran bool, failure string) {
	if w.Calls != nil {
		w.Calls.Called(db, args, ran, failure)
	}
}

// ErrorAgain implements reply.Calls. It writes an error that has already been counted, and clears ErrorCode so that
// errorstats does not count it twice.
func (w *Writer) ErrorAgain(msg string) {
	w.Error(msg)
	w.errorCode = ""
}

// Denied implements reply.Denials. It records up to maxDenials denials for TakeDenied.
func (w *Writer) Denied(denial uint8, object string) {
	if len(w.denied) < maxDenials {
		w.denied = append(w.denied, Denied{denial, object})
	}
}

// TakeDenied returns and clears the recorded denials.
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

// MayBuild implements reply.Builder. It records an Offer at the current output offset.
func (w *Writer) MayBuild(missing bool, left, ends int64) {
	w.offer, w.hasOffer = Offer{w.Len(), missing, left, ends}, true
}

// TakeOffer returns and clears the offer that MayBuild recorded. ok is false if there is none.
func (w *Writer) TakeOffer() (o Offer, ok bool) {
	o, ok = w.offer, w.hasOffer
	w.hasOffer = false
	return o, ok
}

// Looked implements reply.Lookups. It adds to the counts of keyspace hits and misses.
func (w *Writer) Looked(hits, misses int) { w.hits, w.misses = w.hits+hits, w.misses+misses }

// TakeLookups returns and clears the counts of keyspace hits and misses.
func (w *Writer) TakeLookups() (hits, misses int) {
	hits, misses = w.hits, w.misses
	w.hits, w.misses = 0, 0
	return hits, misses
}

// Missed implements reply.Lookups. It records the key for TakeMissed, without copying it.
func (w *Writer) Missed(db int, key []byte) { w.missed = append(w.missed, Missed{db, key}) }

// TakeMissed returns and clears the keys that Missed recorded.
func (w *Writer) TakeMissed() (keys []Missed) {
	keys, w.missed = w.missed, nil
	return keys
}

// Publish implements reply.Publisher. It records a copy of the message for TakeMessages, and does not deliver it.
func (w *Writer) Publish(shard bool, channel, text []byte) {
	w.messages = append(w.messages, Message{shard, bytes.Clone(channel), bytes.Clone(text)})
}

// TakeMessages returns and clears the messages that Publish recorded.
func (w *Writer) TakeMessages() (list []Message) {
	list, w.messages = w.messages, nil
	return list
}

// Bulk implements reply.Writer.
func (w *Writer) Bulk(b []byte) {
	if w.needsSpill(len(b)) {
		w.spillBulk(b)
		return
	}
	w.Buf = appendBulk(w.Buf, b)
}

// appendBulk appends a bulk string. Most lengths have up to three digits, which it writes without a call.
func appendBulk(buf, b []byte) []byte {
	switch n := uint(len(b)); {
	case n < 10:
		buf = append(buf, '$', byte('0'+n), '\r', '\n')
	case n < 100:
		buf = append(buf, '$', byte('0'+n/10), byte('0'+n%10), '\r', '\n')
	case n < 1000:
		buf = append(buf, '$', byte('0'+n/100), byte('0'+n/10%10), byte('0'+n%10), '\r', '\n')
	default:
		return redcon.AppendBulk(buf, b)
	}
	return append(append(buf, b...), '\r', '\n')
}

// BulkString implements reply.Writer.
func (w *Writer) BulkString(s string) {
	w.spillIfFull()
	w.Buf = redcon.AppendBulkString(w.Buf, s)
}

// Simple implements reply.Writer.
func (w *Writer) Simple(s string) { w.Buf = redcon.AppendString(w.Buf, s) }

// Error implements reply.Writer. It replaces CR and LF in msg with spaces.
func (w *Writer) Error(msg string) {
	w.errorCount++
	w.errorCode = errorCode(msg)
	w.Buf = redcon.AppendError(w.Buf, msg)
}

// ErrorCodeOf returns the code under which INFO errorstats counts an error message.
func ErrorCodeOf(msg string) string { return errorCode(msg) }

// errorCode returns the first word of msg. As in Redis, it returns "ERR" if no space follows within maxCodeLen bytes.
// CR and LF count as spaces, because they are sent as spaces.
func errorCode(msg string) string {
	const maxCodeLen = 31
	i := strings.IndexAny(msg[:min(len(msg), maxCodeLen)], " \r\n")
	if i < 0 {
		return "ERR"
	}
	return msg[:i]
}

// Int implements reply.Writer.
func (w *Writer) Int(n int64) {
	w.spillIfFull()
	w.Buf = redcon.AppendInt(w.Buf, n)
}

// Double implements reply.Writer. It writes the shortest representation that parses back to f.
func (w *Writer) Double(f float64) {
	var digits [32]byte
	w.Decimal(reply.AppendDouble(digits[:0], f))
}

// Is3 implements reply.Versioned.
func (w *Writer) Is3() bool { return w.RESP3 }

// Decimal implements reply.Decimals.
func (w *Writer) Decimal(digits []byte) {
	w.spillIfFull()
	if !w.RESP3 {
		w.Buf = appendBulk(w.Buf, digits)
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
	w.aggregateHeader('%', n)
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
func (w *Writer) Keyed(n int) { w.aggregateHeader('%', n) }

// Key implements reply.Writer.
func (w *Writer) Key() {
	if !w.RESP3 {
		w.Array(2)
	}
}

// Set implements reply.Writer.
func (w *Writer) Set(n int) { w.aggregateHeader('~', n) }

// Push writes the header of an out-of-band message with n elements, such as a pub/sub message or an invalidation. In
// RESP2 it writes an array header.
func (w *Writer) Push(n int) { w.aggregateHeader('>', n) }

// aggregateHeader writes the header of a RESP3 aggregate with the given type byte. In RESP2 it writes an array header.
func (w *Writer) aggregateHeader(kind byte, n int) {
	if !w.RESP3 {
		kind = '*'
	}
	w.Buf = append(w.Buf, kind)
	w.Buf = strconv.AppendInt(w.Buf, int64(n), 10)
	w.Buf = append(w.Buf, '\r', '\n')
}

// Verbatim implements reply.Writer.
func (w *Writer) Verbatim(format, text string) { writeVerbatim(w, format, text) }

// VerbatimBytes is Verbatim for a text in a buffer.
func (w *Writer) VerbatimBytes(format string, text []byte) { writeVerbatim(w, format, text) }

func writeVerbatim[T string | []byte](w *Writer, format string, text T) {
	if !w.RESP3 {
		w.Buf = append(strconv.AppendInt(append(w.Buf, '$'), int64(len(text)), 10), '\r', '\n')
		w.Buf = append(append(w.Buf, text...), '\r', '\n')
		return
	}
	if len(format) != 3 { // a script may pass any format, but clients expect three bytes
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

// BigNumber writes an integer of any size, given in decimal. In RESP2 it writes a bulk string.
func (w *Writer) BigNumber(decimal string) {
	if !w.RESP3 {
		w.Buf = redcon.AppendBulkString(w.Buf, decimal)
		return
	}
	w.Buf = append(w.Buf, '(')
	w.Buf = append(w.Buf, decimal...)
	w.Buf = append(w.Buf, '\r', '\n')
}
