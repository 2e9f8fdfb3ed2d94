package gather

import (
	"bytes"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/resp"
)

const (
	// Indeterminate is the error text for a write with an unknown outcome.
	Indeterminate = "INDETERMINATE the outcome of this command is not known: it may or may not have been applied"
	// Unreadable is the error text for data that cannot be read, such as a spooled reply.
	Unreadable = "ERR the data cannot be read from disk: see the server's log"
	// MaxHeaderLine bounds the encoding of an integer, or of the header of an array.
	MaxHeaderLine = 24
)

var lineEnd = []byte("\r\n")

// HasPrefix reports whether an encoded reply begins with prefix.
func HasPrefix(r resp.Reply, prefix string) bool { return string(r.Prefix(len(prefix))) == prefix }

// WriteError writes an encoded error to w, so that w counts it as one.
func WriteError(w *resp.Writer, reply []byte) {
	w.Error(string(bytes.TrimSuffix(bytes.TrimPrefix(reply, []byte("-")), lineEnd)))
}

// Integer returns the value of an encoded integer, or 0 for any other reply.
func Integer(reply []byte) int64 {
	if len(reply) == 0 || reply[0] != ':' {
		return 0
	}
	n, _ := ParseHeader(reply)
	return int64(n)
}

// ParseHeader returns the number in the first line of an encoded array, bulk string or integer, and the remaining bytes.
func ParseHeader(b []byte) (n int, rest []byte) {
	head, rest, _ := bytes.Cut(b, lineEnd)
	n, _ = strconv.Atoi(string(head[1:])) // a node wrote it, so it is valid
	return n, rest
}

// arrayOf is ParseHeader for a reply that may be spooled. n is negative if the spool cannot be read.
func arrayOf(r resp.Reply) (n int, elements resp.Reply) {
	head := r.Prefix(MaxHeaderLine)
	if !bytes.Contains(head, lineEnd) {
		return -1, resp.Reply{}
	}
	n, rest := ParseHeader(head)
	return n, r.Slice(len(head)-len(rest), r.Len())
}

// elementsOf returns the elements of an array. They refer to r. Some are missing if the spool cannot be read.
func elementsOf(r resp.Reply) (list []resp.Reply) {
	EachElement(r, func(from, to int) { list = append(list, r.Slice(from, to)) })
	return list
}

// EachElement calls visit with the offsets of each element of an array, as far as the spool can be read.
func EachElement(r resp.Reply, visit func(from, to int)) {
	_, elements := arrayOf(r)
	var scanner resp.ReplyScanner
	var ends []int
	offset := r.Len() - elements.Len()
	from := offset
	_ = elements.Each(func(data []byte) { // callers check the number of elements
		ends, _ = scanner.Feed(data, ends[:0]) // after an error, no further reply ends
		for _, end := range ends {
			visit(from, offset+end)
			from = offset + end
		}
		offset += len(data)
	})
}

// copyKeys copies an array of keys, except those in the slots that it omits, and returns their number.
func copyKeys(to func(key []byte), array resp.Reply, omits func(slot uint16) bool) (n int, ok bool) {
	n, elements := arrayOf(array)
	var pending []byte // starts at an element boundary; the last element may be incomplete
	err := elements.Each(func(data []byte) {
		pending = append(pending, data...)
		for bytes.IndexByte(pending, '\n') >= 0 {
			size, rest := ParseHeader(pending)
			if len(rest) < size+len(lineEnd) {
				return
			}
			if key := rest[:size]; omits(keyspace.Slot(key)) {
				n--
			} else {
				to(key)
			}
			pending = rest[size+len(lineEnd):]
		}
	})
	return n, n >= 0 && err == nil
}
