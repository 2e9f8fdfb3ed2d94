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

// Parse decodes a RESP2 reply into a string, an int, nil, or a []any of those.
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
