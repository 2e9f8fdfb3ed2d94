package resp

import (
	"bytes"
	"strings"
)

// ShownBytes is the maximum number of bytes of a client's input that an error message quotes.
const ShownBytes = 128

// IsWord reports whether arg equals word, ignoring case.
func IsWord(arg []byte, word string) bool {
	return len(arg) == len(word) && strings.EqualFold(string(arg), word)
}

// Shortened truncates arg for an error message: to n bytes, or at the first NUL byte, like a C string in Redis.
func Shortened(arg []byte, n int) []byte {
	arg = arg[:min(len(arg), n)]
	if end := bytes.IndexByte(arg, 0); end >= 0 {
		arg = arg[:end]
	}
	return arg
}

// CloneArgs returns a deep copy of args. Arguments from a Parser alias its buffers, so a handler must clone them to use
// them after its Data method returns.
func CloneArgs(args [][]byte) [][]byte {
	n := 0
	for _, a := range args {
		n += len(a)
	}
	buf := make([]byte, 0, n)
	out := make([][]byte, len(args))
	for i, a := range args {
		at := len(buf)
		buf = append(buf, a...)
		out[i] = buf[at:len(buf):len(buf)]
	}
	return out
}
