package main

import (
	"bufio"
	"strings"
	"testing"
)

func TestDiscardReplyRejectsErrorsAndNulls(t *testing.T) {
	for reply, wantOK := range map[string]bool{
		"+OK\r\n": true, ":1\r\n": true, "*2\r\n$1\r\na\r\n$0\r\n\r\n": true,
		"-ERR no\r\n": false, "$-1\r\n": false, "*2\r\n$1\r\na\r\n$-1\r\n": false, "$5\r\nab": false, "\n": false,
	} {
		in := bufio.NewReader(strings.NewReader(reply))
		if err := discardReply(in); (err == nil) != wantOK || wantOK && in.Buffered() > 0 {
			t.Errorf("%q: got error %v with %d bytes unread, want success: %v", reply, err, in.Buffered(), wantOK)
		}
	}
}

func TestReadersStopAtTheEndOfAReply(t *testing.T) {
	const next = "+next\r\n"
	for _, reply := range []string{":1\r\n", "$-1\r\n", "*0\r\n", "$4\r\na\r\nb\r\n", "*3\r\n$-1\r\n*1\r\n+a\r\n$0\r\n\r\n", "-MOVED 1 a:1\r\n"} {
		in := bufio.NewReader(strings.NewReader(reply + reply + next))
		if got, err := readReply(in, []byte("prefix")); string(got) != "prefix"+reply || err != nil {
			t.Errorf("readReply of %q: got %q and the error %v", reply, got, err)
		}
		if err := skipReply(in); (err != nil) != (reply[0] == '-') || in.Buffered() != len(next) {
			t.Errorf("skipReply of %q: got the error %v with %d bytes unread, want %d", reply, err, in.Buffered(), len(next))
		}
	}
}
