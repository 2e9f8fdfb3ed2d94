package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/larder-db/larder/internal/replyio"
)

// replyHeader is the first line of a RESP2 reply.
type replyHeader struct {
	kind   byte
	text   []byte // valid until the next read
	length int    // of a bulk string or an array; negative for a null
}

// maxReplyLine limits a status or error line that exceeds the reader's buffer, in bytes.
const maxReplyLine = 64 << 10

// readHeader reads the first line of a reply.
func readHeader(in *bufio.Reader) (h replyHeader, err error) {
	if h.kind, h.text, err = replyio.ReadHeader(in, maxReplyLine); err != nil {
		return h, err
	}
	switch h.kind {
	case '+', '-', ':':
	case '$', '*':
		h.length, err = strconv.Atoi(string(h.text))
	default:
		err = h.unexpected()
	}
	return h, err
}

func (h replyHeader) unexpected() error {
	return fmt.Errorf("unexpected reply %.200q", string(h.kind)+string(h.text))
}

// readReply appends the bytes of one reply to b, even if it is an error reply.
func readReply(in *bufio.Reader, b []byte) ([]byte, error) {
	h, err := readHeader(in)
	if err != nil {
		return b, err
	}
	b = append(append(append(b, h.kind), h.text...), "\r\n"...)
	if h.kind == '$' && h.length >= 0 {
		start, size := len(b), h.length+len("\r\n")
		b = slices.Grow(b, size)[:start+size]
		_, err = io.ReadFull(in, b[start:])
		return b, err
	}
	for n := h.length; n > 0 && err == nil; n-- {
		b, err = readReply(in, b)
	}
	return b, err
}

// readValue reads and decodes one reply. An array becomes a []any, a null becomes nil, and any other value a string. It fails
// if the reply contains an error.
func readValue(in *bufio.Reader) (any, error) {
	h, err := readHeader(in)
	switch {
	case err != nil || h.length < 0:
		return nil, err
	case h.kind == '-':
		return nil, h.unexpected()
	case h.kind == '$':
		body, err := replyio.ReadBulk(in, h.length)
		return string(body), err
	case h.kind != '*':
		return string(h.text), nil
	}
	elements := make([]any, h.length)
	for i := range elements {
		if elements[i], err = readValue(in); err != nil {
			return nil, err
		}
	}
	return elements, nil
}

// errNullReply reports a reply that contains a null, which usually means that a workload reads keys that it has not written.
var errNullReply = errors.New("unexpected null in a reply")

// discardReply consumes one reply without allocating. It fails if the reply contains an error. If it contains a null, the
// whole reply is consumed, and the result is errNullReply.
func discardReply(in *bufio.Reader) (result error) {
	for pending := 1; pending > 0; pending-- {
		switch h, err := readHeader(in); {
		case err != nil:
			return err
		case h.kind == '-':
			return h.unexpected()
		case h.length < 0:
			result = errNullReply
		case h.kind == '*':
			pending += h.length
		case h.kind == '$':
			if _, err := in.Discard(h.length + len("\r\n")); err != nil {
				return err
			}
		}
	}
	return result
}

// skipReply is like discardReply, but accepts nulls.
func skipReply(in *bufio.Reader) error {
	if err := discardReply(in); !errors.Is(err, errNullReply) {
		return err
	}
	return nil
}
