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

// Bulk is a bulk string's reply.
func Bulk(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }

// ReadReply copies one reply of RESP2 or RESP3, or a command, which has the form of one. An attribute, which precedes a reply, counts as one. An error says that it does not come, or that it is none;
// out has what came of it.
func ReadReply(in *bufio.Reader, out *bytes.Buffer) error {
	head, err := in.ReadString('\n')
	out.WriteString(head)
	if err != nil {
		return err
	}
	if len(head) < 3 || head[len(head)-2] != '\r' {
		return fmt.Errorf("%.100q is no reply", head)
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
		return fmt.Errorf("%.100q is no reply", head)
	}
	switch head[0] {
	case '$', '=':
		if n < 0 {
			return nil
		}
		if _, err = io.CopyN(out, in, int64(n)+2); err == nil && !bytes.HasSuffix(out.Bytes(), []byte("\r\n")) {
			err = fmt.Errorf("a string of %d bytes does not end there", n)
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

// Split returns the replies that stand one after the other in text. An error says that the last one is not whole.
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

// Parts are the elements of an aggregate reply. A reply of another kind is its own only part.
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

// Elements are the bulk strings of a reply, at any depth.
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

// Parse turns a reply of RESP2 into strings, ints, nil and lists of them.
func Parse(t testing.TB, reply string) any {
	t.Helper()
	switch head, rest, _ := strings.Cut(reply, "\r\n"); {
	case head[0] == ':':
		n, err := strconv.Atoi(head[1:])
		if err != nil || rest != "" {
			t.Fatalf("bad reply %.600q", reply)
		}
		return n
	case head == "$-1":
		return nil
	case head[0] == '$':
		return strings.TrimSuffix(rest, "\r\n")
	case head[0] == '*':
		list := []any{}
		for _, part := range Parts(t, reply) {
			list = append(list, Parse(t, part))
		}
		return list
	default:
		return head[1:]
	}
}
