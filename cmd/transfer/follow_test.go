package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/larder-db/larder/psync"
)

// cut returns what a stream becomes: a line for each chunk, where each command and transaction is one of its own.
func cut(t *testing.T, stream string, skips bool) (lines []string, f *feed, err error) {
	t.Helper()
	came := func(uint64) (time.Time, bool) { return time.UnixMilli(1000), true }
	f = newFeedFromReader(iotest.HalfReader(strings.NewReader(stream)), 1000, came, 3, skips)
	for err == nil {
		var s chunk
		before := f.offset()
		if err = f.parseCommand(&s); f.inMulti && err == nil {
			for f.inMulti && err == nil {
				err = f.parseCommand(&s)
			}
		}
		if err != nil {
			break
		}
		line := ""
		for i, c := range s.calls {
			line += fmt.Sprint(c.db, s.describeCommand(i))
		}
		if s.ackRequested {
			line += "?"
		}
		if f.offset() <= before {
			t.Fatal("the offset does not grow")
		}
		lines = append(lines, line)
	}
	return lines, f, err
}

func TestWhatSourcesSend(t *testing.T) {
	for _, c := range []struct {
		name, stream string
		skips        bool
		want, says   string
	}{
		{name: "databases", stream: log("INCR a", "SELECT 0", "INCR a"), want: `3["INCR" "a"]||0["INCR" "a"]`},
		{name: "a transaction", stream: log("MULTI", "SELECT 1", "SET a 1", "DEL b", "EXEC", "PING"), want: `1["SET" "a" "1"]1["DEL" "b"]|`},
		{name: "no data", stream: log("PING", "PUBLISH a b", "REPLCONF GETACK *", "SCRIPT FLUSH", "PFCOUNT a"), want: `||?||`},
		{name: "times to live of old sources",
			stream: log("EXPIRE a 5", "SETEX a 5 v", "SET a v PX 5", "SET a v", "PEXPIREAT a 5", "RESTORE a 5 x"),
			want:   `3["PEXPIREAT" "a" "6000"]|3["SET" "a" "v"]|3["SET" "a" "v"]|3["SET" "a" "v"]|3["PEXPIREAT" "a" "5"]|3["RESTORE" "a" "1005"]`},
		{name: "moments", stream: log("SET a px EXAT 5", "SET a v PXAT 5", "GETEX a PERSIST", "RESTORE a 5 x ABSTTL"),
			want: `3["SET" "a" "px"]|3["SET" "a" "v"]|3["GETEX" "a" "PERSIST"]|3["RESTORE" "a" "5"]`},
		{name: "unknown commands", stream: log("TS.ADD doc . 1"), says: "TS.ADD"},
		{name: "unknown commands left out", stream: log("TS.ADD doc . 1", "TS.ADD doc . 2", "INCR a"), skips: true, want: `||3["INCR" "a"]`},
		{name: "scripts", stream: log("EVAL x 0"), skips: true, says: "lua-replicate-commands"},
		{name: "no commands", stream: "hello\r\n", says: "invalid command stream"},
		{name: "a database that cannot be", stream: log("SELECT -1"), says: "invalid command stream"},
	} {
		lines, f, err := cut(t, c.stream, c.skips)
		if got := strings.Join(lines, "|"); got != c.want {
			t.Errorf("%s: %s", c.name, got)
		}
		if c.says == "" && (!errors.Is(err, io.EOF) || f.offset() != 1000+uint64(len(c.stream))) || c.says != "" && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v at offset %d", c.name, err, f.offset())
		}
	}
	_, f, _ := cut(t, log("TS.ADD doc . 1", "TS.ADD doc . 2"), true)
	if left := (&survey{skipped: f.skipped}).unsupportedList(); !strings.Contains(left, "2 ×") || !strings.Contains(left, "TS.ADD") {
		t.Error("left out: ", left)
	}
}

// TestFeed: whatever is taken together, all commands come once and in order, no transaction is torn, and half of one does not come.
func TestFeed(t *testing.T) {
	const all = 5000
	var stream []byte
	for i := range all {
		stream = append(stream, log("MULTI", fmt.Sprint("SET a ", i), fmt.Sprint("SET b ", i), "EXEC")...)
	}
	whole := len(stream)
	stream = append(stream, log("MULTI", "SET a x")...)
	f := newFeedFromReader(bytes.NewReader(stream), 0, nil, 0, false)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f.read()
	}()
	var s chunk
	n, to := 0, uint64(0)
	for {
		err := f.take(&s)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		for i := range s.calls {
			if want := fmt.Sprintf(`["SET" "%c" "%d"]`, 'a'+n%2, n/2); s.describeCommand(i) != want {
				t.Fatalf("got %s, not %s", s.describeCommand(i), want)
			}
			n++
		}
		if n%2 != 0 || s.endOffset <= to {
			t.Fatalf("%d commands, from offset %d to %d", n, to, s.endOffset)
		}
		to = s.endOffset
	}
	<-ended
	if n != 2*all || to != uint64(whole) {
		t.Errorf("%d commands up to offset %d, not %d", n, to, whole)
	}
}

// TestFeedThatNobodyTakes ends all the same.
func TestFeedThatNobodyTakes(t *testing.T) {
	f := newFeedFromReader(strings.NewReader(strings.Repeat(log("INCR a"), 3*maxChunkCommands)), 0, nil, 0, false)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f.read()
	}()
	f.stop()
	<-ended
}

// FuzzFeed: whatever a source sends, reading it ends, and what is to be applied are whole commands.
func FuzzFeed(f *testing.F) {
	f.Add([]byte(log("SELECT 1", "MULTI", "SET a 1 PX 5", "EXEC", "REPLCONF GETACK *", "EXPIRE a 1")))
	f.Add([]byte("*2\r\n$536870912\r\nx"))
	f.Add([]byte(log("EXEC", "MULTI", "MULTI", "FUNCTION LOAD x", "GETEX a EX", "RESTORE a")))
	f.Fuzz(func(t *testing.T, b []byte) {
		lines, _, err := cut(t, string(b), true)
		if err == nil {
			t.Fatal("no end")
		}
		for _, line := range lines {
			if strings.Contains(line, errBadCommand.Error()) || strings.Contains(line, errTruncated.Error()) {
				t.Fatal(line)
			}
		}
	})
}

// TestChunksAreAppliedOnce: whatever is refused, and wherever the connection breaks, each command is done, and none twice.
func TestChunksAreAppliedOnce(t *testing.T) {
	f, address, end := startFlawed(t)
	a := &applier{master: &master{}, worker: newWorker(&Target{seed: address}, &Dialer{}, nil), replicationID: func() string { return "history" }}
	a.stage = Stage{Source: "redis://old:6379", Position: psync.Position{History: "history", Offset: 100}}
	f.stage = []byte(a.stage.String())
	const all, each = 60, 40
	var s chunk
	for part := range all {
		s.reset()
		s.endOffset = uint64(101 + part)
		for i := range each {
			s.add(part%3, [][]byte{[]byte("XADD"), []byte("s"), strconv.AppendInt(nil, int64(part*each+i+1), 10)})
		}
		if err := a.apply(t.Context(), &s); err != nil {
			t.Fatal(err)
		}
	}
	a.stage.Offset-- // somebody else has come further
	s.endOffset++
	if err := a.apply(t.Context(), &s); !errors.Is(err, errImportLost) {
		t.Errorf("two importers at a time: %v", err)
	}
	a.worker.close()
	end()
	f.mustHave(all * each)
	if f.lost == 0 {
		t.Error("every answer has arrived")
	}
}

// TestStages: what the server keeps says all, and what is none ends nothing but the import.
func TestStages(t *testing.T) {
	for _, s := range []Stage{
		{Source: "redis://old:6379"}, {Source: "a source with blanks", Alone: true, DB: 127},
		{Source: "redis://[::1]:6379", Alone: true, Position: psync.Position{History: "history", Offset: 1 << 62}, DB: 3},
	} {
		if got, err := parseStage(s.String()); err != nil || *got != s || got.Copies() != (s.History == "") {
			t.Errorf("%q is %+v, %v", s.String(), got, err)
		}
	}
	for _, text := range []string{"", "history 1 2 alone", "history x 0 alone s", "history 1 -1 alone s", "history 1 128 alone s"} {
		if s, err := parseStage(text); !errors.Is(err, errBadStage) {
			t.Errorf("%q is %+v, %v", text, s, err)
		}
	}
}

// TestStreamDatabase: a replica's file says which database the commands behind it begin with.
func TestStreamDatabase(t *testing.T) {
	for text, want := range map[string]int{
		"REDIS0010\xfa\x09redis-ver\x067.0.15\xfa\x0arepl-bits0\xc0\x40\xfa\x0erepl-stream-db\xc0\x07\xfe": 7,
		"REDIS0010\xfa\x0erepl-stream-db\x0212\xfe":                                                        12, "REDIS0010\xfa\x0erepl-stream-db\xc1\x01\x01\xfe": 257,
		"REDIS0010\xfa\x0erepl-stream-db\xc0\xff": 0, "REDIS0010\xfe\x00": 0, "REDIS0010\xfa\x0erepl-stream-db\xc3": 0, "REDIS0010\xfa\x7f": 0, "RED": 0, "": 0,
	} {
		if db := streamDatabase(strings.NewReader(text)); db != want {
			t.Errorf("%q: %d", text, db)
		}
	}
}
