// Package reply describes command replies in terms of the Redis protocol's types, independently of their encoding.
//
// Handlers write to a Writer, and depend on neither a socket nor a protocol version. The Writer's implementation
// chooses between the RESP2 and RESP3 forms of a type: a map is a flat array in RESP2, and a null is `$-1` or `_`. On a
// follower, and during log replay, the writer is Discard.
package reply

// Writer receives one reply, value by value. An aggregate's header must be followed by exactly the number of elements
// that it declares: for Map(n), n keys and n values. Byte slices are copied before the call returns.
type Writer interface {
	// Bulk writes a binary-safe string.
	Bulk(b []byte)
	// BulkString is Bulk for a string.
	BulkString(s string)
	// Simple writes a status such as OK. s must not contain CR or LF.
	Simple(s string)
	// Error writes an error. msg is the code, a space and the text, without the leading dash: "ERR syntax error".
	Error(msg string)
	// Int writes an integer.
	Int(n int64)
	// Double writes a floating-point number. In RESP2, it is a bulk string with up to 17 significant digits.
	Double(f float64)
	// Null writes a null. In RESP2, it is a null bulk string.
	Null()
	// NullArray writes a null array in RESP2, and is the same as Null in RESP3.
	NullArray()
	// Bool writes a Boolean. In RESP2, it is 1 or 0.
	Bool(b bool)
	// Array begins an array of n elements.
	Array(n int)
	// Map begins a map of n pairs. In RESP2, it is a flat array of 2n elements.
	Map(n int)
	// Pairs begins an ordered list of n pairs, each of which starts with a call to Pair. It is an array of two-element
	// arrays in RESP3, and a flat array of 2n elements in RESP2.
	Pairs(n int)
	// Pair begins one pair of Pairs. It writes nothing in RESP2.
	Pair()
	// Keyed begins n key-value pairs, each of which starts with a call to Key. It is a map in RESP3, and an array of
	// two-element arrays in RESP2.
	Keyed(n int)
	// Key begins one key-value pair of Keyed. It writes nothing in RESP3.
	Key()
	// Set begins a set of n distinct elements. In RESP2, it is an array.
	Set(n int)
	// Verbatim writes text with a three-letter format, such as "txt". In RESP2, it is a bulk string.
	Verbatim(format, text string)
}

// Parts is implemented by a Writer that tracks where the reply of each command in a transaction begins.
type Parts interface {
	// Part marks the start of the reply of command i, counting from 0.
	Part(i int)
}

// Lookups is implemented by a Writer that counts the key lookups of reads.
type Lookups interface {
	// Looked records the numbers of keys that were found and not found.
	Looked(hits, misses int)
	// Missed records a key that was not found. It is called only if a listener has subscribed to key misses. It retains
	// key.
	Missed(db int, key []byte)
}

// Publisher is implemented by a Writer that accepts the messages that scripts publish.
type Publisher interface {
	// Publish accepts a message for a channel, or for a shard channel if shard is set. It retains neither slice.
	Publish(shard bool, channel, text []byte)
}

// Calls is implemented by a Writer that observes the commands that scripts call.
type Calls interface {
	// Calling is called before a script calls a command, with the database that it has selected so far.
	Calling(db int)
	// Catching follows Calling if the script handles the errors of the command.
	Catching()
	// Called records the outcome of the call. ran is false if the command was rejected before it ran. failure is the
	// error that the script received, or "". args has the command's original name, even if it was renamed. Called does
	// not retain its arguments.
	Called(db int, args [][]byte, ran bool, failure string)
	// ErrorAgain is like Error, for a failure that was already passed to Called.
	ErrorAgain(msg string)
}

// Denials is implemented by a Writer that records the ACL denials of a script's user.
type Denials interface {
	// Denied records a rights.Denial, and the command, key or channel that was denied.
	Denied(denial uint8, object string)
}

// Yields is implemented by a Writer whose client can rerun a script that has yielded.
type Yields interface {
	// Yield is called before the error of a script that has yielded. A script cannot imitate the call.
	Yield()
}

// Builder is implemented by a Writer whose client may be granted a lease to build a value.
type Builder interface {
	// MayBuild is called before the lease token is written, as the placeholder 0, followed by a time. missing indicates
	// that there is no value. left is the value's remaining lifetime in milliseconds. ends is the key's expiry time in
	// Unix milliseconds, or 0 if the key does not exist.
	MayBuild(missing bool, left, ends int64)
}

// Versioned is implemented by a Writer that exposes its protocol version, for the few replies whose structure differs
// between RESP2 and RESP3.
type Versioned interface {
	// Is3 reports whether the client uses RESP3.
	Is3() bool
}

// Is3 reports whether the writer's client uses RESP3.
func Is3(w Writer) bool {
	v, ok := w.(Versioned)
	return ok && v.Is3()
}

// Decimals is implemented by a Writer that supports numbers with more digits than Double can write.
type Decimals interface {
	// Decimal writes a number that is given in plain decimal notation.
	Decimal(digits []byte)
}

// Decimal writes a number in plain decimal notation. It is a bulk string in RESP2, or if w does not implement Decimals.
func Decimal(w Writer, digits []byte) {
	if d, ok := w.(Decimals); ok {
		d.Decimal(digits)
		return
	}
	w.Bulk(digits)
}

// Discard is a Writer that ignores all output.
var Discard Writer = discard{}

type discard struct{}

func (discard) Bulk([]byte)             {}
func (discard) BulkString(string)       {}
func (discard) Simple(string)           {}
func (discard) Error(string)            {}
func (discard) Int(int64)               {}
func (discard) Double(float64)          {}
func (discard) Null()                   {}
func (discard) NullArray()              {}
func (discard) Bool(bool)               {}
func (discard) Array(int)               {}
func (discard) Map(int)                 {}
func (discard) Pairs(int)               {}
func (discard) Pair()                   {}
func (discard) Keyed(int)               {}
func (discard) Key()                    {}
func (discard) Set(int)                 {}
func (discard) Verbatim(string, string) {}

// Reply texts that several command families share. They match Redis's.
const (
	OK           = "OK"
	WrongType    = "WRONGTYPE Operation against a key holding the wrong kind of value"
	Syntax       = "ERR syntax error"
	NotInteger   = "ERR value is not an integer or out of range"
	NotFloat     = "ERR value is not a valid float"
	NoSuchKey    = "ERR no such key"
	OutOfRange   = "ERR index out of range"
	DBOutOfRange = "ERR DB index is out of range"
)
