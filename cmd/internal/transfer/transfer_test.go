package transfer

import (
	"bufio"
	"bytes"
	"fmt"
	"strings"
	"testing"
)

// TestBatchKeepsKeysAndCommands checks that a batch returns the key of each command, and that a command copied to another batch keeps
// its bytes and gets the given mayBeDone flag.
func TestBatchKeepsKeysAndCommands(t *testing.T) {
	var b, moved batch
	for i := range 200 {
		key := strings.Repeat("k", i)
		b.add([]byte("SET"), []byte(key), bytes.Repeat([]byte("v"), i*7), []byte("NX"))
		if got := string(b.key(i)); got != key {
			t.Fatalf("key %d is %q", i, got)
		}
	}
	for i := len(b.calls) - 1; i >= 0; i-- {
		moved.appendFrom(&b, i, i%2 == 0)
		at := len(moved.calls) - 1
		if !bytes.Equal(moved.key(at), b.key(i)) || !bytes.Equal(moved.bytes[moved.commandStart(at):], b.bytes[b.commandStart(i):b.calls[i].end]) {
			t.Fatalf("command %d changed when it was copied", i)
		}
		if moved.calls[at].mayBeDone != (i%2 == 0) {
			t.Fatalf("command %d: mayBeDone is %v", i, moved.calls[at].mayBeDone)
		}
	}
}

// TestClassifyError checks that a target's errors are classified as redirections, temporary, indeterminate or permanent.
func TestClassifyError(t *testing.T) {
	for text, want := range map[ServerError]errorClass{
		"MOVED 1 a:1": classMoved, "CLUSTERDOWN no leader": classTemporary, "INDETERMINATE it may": classIndeterminate, "OOM no room": classPermanent, "BUSYKEY there": classPermanent,
	} {
		if got := classifyError(text); got != want {
			t.Errorf("%s: %d", text, got)
		}
	}
}

// TestReadReply checks that status, integer, null, bulk and nested array replies are parsed.
func TestReadReply(t *testing.T) {
	const in = "+OK\r\n:-5\r\n$-1\r\n$3\r\na\r\n\r\n*2\r\n$1\r\nx\r\n*1\r\n:7\r\n"
	c := &conn{in: bufio.NewReader(strings.NewReader(in))}
	var got []string
	for range 5 {
		r, err := c.read(maxReplyDepth)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, fmt.Sprintf("%q %d %v %d", r.text, r.n, r.null, len(r.list)))
	}
	if want := `"OK" 0 false 0, "" -5 false 0, "" 0 true 0, "a\r\n" 0 false 0, "" 2 false 2`; strings.Join(got, ", ") != want {
		t.Errorf("got %s", strings.Join(got, ", "))
	}
}

// FuzzReply checks that reading arbitrary bytes as replies terminates without a panic, even if they announce huge lengths.
func FuzzReply(f *testing.F) {
	f.Add([]byte("*3\r\n:1\r\n$2\r\nab\r\n-ERR x\r\n"))
	f.Add([]byte("$1000000000\r\nab"))
	f.Add([]byte("*1000000000\r\n*1000000000\r\n"))
	f.Fuzz(func(_ *testing.T, b []byte) {
		c := &conn{in: bufio.NewReader(bytes.NewReader(b))}
		for {
			if _, err := c.read(maxReplyDepth); err != nil {
				return
			}
		}
	})
}
