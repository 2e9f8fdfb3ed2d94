// Package replyio reads the parts of RESP replies from a blocking connection: lines, headers and the bodies of bulk
// strings. Callers decide which types, sizes and depths they accept. Code that must not block, or that forwards replies
// unparsed, uses resp.ReplyScanner instead. The package also encodes commands, and parses the escapes of inline ones.
package replyio

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// ErrMalformed is returned for input that is not valid RESP.
var ErrMalformed = errors.New("malformed reply from the server")

// maxPreallocation is the size up to which ReadBulk allocates memory before the data arrives.
const maxPreallocation = 64 << 10

// ReadLine returns the next line without its line ending. The line may be empty, and is valid until the next read. If
// it exceeds the buffer of in, the error is bufio.ErrBufferFull.
func ReadLine(in *bufio.Reader) ([]byte, error) {
	line, err := in.ReadSlice('\n')
	return bytes.TrimRight(line, "\r\n"), err
}

// ReadHeader reads the first line of a reply, and returns its type byte and the text before the CRLF. The text is valid
// until the next read. A line that exceeds the buffer of in is read further while it has at most maxBytes, and then
// fails with bufio.ErrBufferFull. With maxBytes 0, the buffer is the limit.
func ReadHeader(in *bufio.Reader, maxBytes int) (kind byte, text []byte, err error) {
	line, err := in.ReadSlice('\n')
	for long := []byte(nil); errors.Is(err, bufio.ErrBufferFull) && len(line) <= maxBytes; line = long {
		if long == nil {
			long = bytes.Clone(line) // the next read overwrites the buffer
		}
		line, err = in.ReadSlice('\n')
		long = append(long, line...)
	}
	if err != nil {
		return 0, nil, err
	}
	if len(line) < 3 || line[len(line)-2] != '\r' {
		return 0, nil, ErrMalformed
	}
	return line[0], line[1 : len(line)-2], nil
}

// ReadBulk reads the body of a bulk string of size bytes and the line ending after it, and returns the body in a new
// slice. size must not be negative. It is not trusted: memory for a large string is allocated as the data arrives. If
// the input ends early, the error is io.ErrUnexpectedEOF.
func ReadBulk(in *bufio.Reader, size int) (body []byte, err error) {
	if size <= maxPreallocation {
		body = make([]byte, size)
		_, err = io.ReadFull(in, body)
	} else if body, err = io.ReadAll(io.LimitReader(in, int64(size))); err == nil && len(body) < size {
		err = io.EOF
	}
	if err == nil {
		_, err = in.Discard(len("\r\n"))
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return body, err
}
