package workloads

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"
)

// fakeConn returns a connection that records the requests, and has the given replies.
func fakeConn(requests io.Writer, replies string) io.ReadWriter {
	return struct {
		io.Reader
		io.Writer
	}{strings.NewReader(replies), requests}
}

func TestPipelineFillsInPlaceholders(t *testing.T) {
	var requests bytes.Buffer
	w := Workload{Depth: 2, Size: 1, Step: `A k{id}:{seq} {ago:5}; B {"n":{size}}`}
	if err := NewClient(fakeConn(&requests, "+OK\r\n$-1\r\n*2\r\n$1\r\nx\r\n*0\r\n:1\r\n"), w, 1).RunPipeline(9, time.UnixMilli(100)); err != nil {
		t.Fatal(err)
	}
	want := `*3 $1 A $4 k0:9 $2 95 *2 $1 B $7 {"n":1} *3 $1 A $5 k0:10 $2 95 *2 $1 B $7 {"n":1} `
	if got := strings.ReplaceAll(requests.String(), "\r\n", " "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestErrorWithinTransactionFailsPipeline(t *testing.T) {
	c := NewClient(fakeConn(io.Discard, "*2\r\n:1\r\n-WRONGTYPE\r\n"), Workload{Depth: 1, Size: 1, Step: "EXEC"}, 1)
	if err := c.RunPipeline(0, time.Time{}); err == nil || !strings.Contains(err.Error(), "WRONGTYPE") {
		t.Errorf("got %v, want the error of the reply", err)
	}
}
