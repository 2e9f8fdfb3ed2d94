package redistest

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
)

// Bulk encodes s as a bulk string.
func Bulk(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }

// ReadReply copies one RESP2 or RESP3 reply, or one command, to out. An attribute counts as a reply of its own. If the input is
// truncated or malformed, it returns an error and out holds the bytes read so far.
func ReadReply(in *bufio.Reader, out *bytes.Buffer) error {
	head, err := in.ReadString('\n')
	out.WriteString(head)
	if err != nil {
		return err
	}
	if len(head) < 3 || head[len(head)-2] != '\r' {
		return fmt.Errorf("malformed reply %.100q", head)
	}
	n := 0
	switch head[0] {
	case '+', '-', ':', ',', '#', '_', '(':
		return nil
	case '$', '=', '*', '~', '>', '%', '|':
		if n, err = strconv.Atoi(head[1 : len(head)-2]); err != nil || n < -1 {
			return fmt.Errorf("bad length in %.100q", head)
		}
	default:
		return fmt.Errorf("malformed reply %.100q", head)
	}
	switch head[0] {
	case '$', '=':
		if n < 0 {
			return nil
		}
		if _, err = io.CopyN(out, in, int64(n)+2); err == nil && !bytes.HasSuffix(out.Bytes(), []byte("\r\n")) {
			err = fmt.Errorf("no CRLF after a string of %d bytes", n)
		}
		return err
	case '%', '|':
		n *= 2
	}
	for range n {
		if err := ReadReply(in, out); err != nil {
			return err
		}
	}
	return nil
}

// Split splits concatenated replies. It returns an error if one is truncated or malformed.
func Split(text string) (replies []string, err error) {
	in := bufio.NewReader(strings.NewReader(text))
	for {
		if _, end := in.Peek(1); end != nil {
			return replies, nil
		}
		var b bytes.Buffer
		if err := ReadReply(in, &b); err != nil {
			return replies, err
		}
		replies = append(replies, b.String())
	}
}

// Parts returns the raw elements of an aggregate reply. For any other reply it returns the reply itself.
func Parts(t testing.TB, reply string) []string {
	t.Helper()
	_, elements, _ := strings.Cut(reply, "\r\n")
	if !strings.ContainsRune("*~%>", rune(reply[0])) {
		return []string{reply}
	}
	parts, err := Split(elements)
	if err != nil {
		t.Fatalf("bad reply %.600q: %v", reply, err)
	}
	return parts
}

// Reply is a decoded RESP2 or RESP3 reply.
type Reply struct {
	Kind     byte   // the first byte of its encoding
	Text     string // of all kinds but aggregates and nulls
	Nil      bool
	Elements []Reply // of an aggregate; of a map, the keys and values in turn
}

// IsError reports whether the reply is an error.
func (r Reply) IsError() bool { return r.Kind == '-' }

// Read reads and decodes one reply.
func Read(in *bufio.Reader) (Reply, error) {
	var raw bytes.Buffer
	if err := ReadReply(in, &raw); err != nil {
		return Reply{}, err
	}
	r, _ := Decode(raw.String())
	return r, nil
}

// Decode decodes the first reply of raw, which must be complete and well-formed, as those of ReadReply are.
func Decode(raw string) (r Reply, rest string) {
	head, rest, _ := strings.Cut(raw, "\r\n")
	r.Kind = head[0]
	if !strings.ContainsRune("$=*~>%|", rune(r.Kind)) {
		r.Text, r.Nil = head[1:], r.Kind == '_'
		return r, rest
	}
	n, _ := strconv.Atoi(head[1:])
	switch {
	case n < 0:
		r.Nil = true
	case r.Kind == '$' || r.Kind == '=':
		r.Text, rest = rest[:n], rest[n+len("\r\n"):]
	case r.Kind == '%' || r.Kind == '|':
		r.Elements, rest = decodeSeveral(rest, 2*n)
	default:
		r.Elements, rest = decodeSeveral(rest, n)
	}
	return r, rest
}

func decodeSeveral(raw string, n int) (replies []Reply, rest string) {
	for range n {
		var r Reply
		r, raw = Decode(raw)
		replies = append(replies, r)
	}
	return replies, raw
}

// Elements returns the bulk strings in a reply, at any depth.
func Elements(reply string) (list []string) {
	for reply != "" {
		head, rest, _ := strings.Cut(reply, "\r\n")
		reply = rest
		if n, err := strconv.Atoi(head[1:]); head[0] == '$' && err == nil && n >= 0 {
			list, reply = append(list, rest[:n]), rest[n+2:]
		}
	}
	return list
}

// Parse decodes a reply into a string, an int, nil, or a []any of those.
func Parse(t testing.TB, reply string) any {
	t.Helper()
	r, rest := Decode(reply)
	if rest != "" {
		t.Fatalf("bad reply %.600q", reply)
	}
	return r.value(t)
}

func (r Reply) value(t testing.TB) any {
	t.Helper()
	switch {
	case r.Kind == ':':
		n, err := strconv.Atoi(r.Text)
		if err != nil {
			t.Fatalf("bad integer %.600q", r.Text)
		}
		return n
	case strings.ContainsRune("*~%>", rune(r.Kind)):
		list := []any{}
		for _, e := range r.Elements {
			list = append(list, e.value(t))
		}
		return list
	case r.Kind == '$' && r.Nil:
		return nil
	default:
		return r.Text
	}
}
