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

	"github.com/larder-db/larder/internal/psync"
)

// cut parses a replication stream, and returns one line that describes each command or transaction.
func cut(t *testing.T, stream string, skips bool) (lines []string, f *feed, err error) {
	t.Helper()
	arrivalTime := func(uint64) (time.Time, bool) { return time.UnixMilli(1000), true }
	f = newFeedFromReader(iotest.HalfReader(strings.NewReader(stream)), 1000, arrivalTime, 3, skips)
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
			t.Fatal("the offset did not advance")
		}
		lines = append(lines, line)
	}
	return lines, f, err
}

// TestParseReplicationStream checks how a source's replication stream is translated into commands for the target:
// databases are tracked, commands without data are dropped, relative TTLs become absolute, and unsupported or malformed
// input is an error unless it may be skipped.
func TestParseReplicationStream(t *testing.T) {
	for _, c := range []struct {
		name, stream  string
		skips         bool
		want, wantErr string
	}{
		{name: "databases", stream: log("INCR a", "SELECT 0", "INCR a"), want: `3["INCR" "a"]||0["INCR" "a"]`},
		{name: "a transaction", stream: log("MULTI", "SELECT 1", "SET a 1", "DEL b", "EXEC", "PING"), want: `1["SET" "a" "1"]1["DEL" "b"]|`},
		{name: "no data", stream: log("PING", "PUBLISH a b", "REPLCONF GETACK *", "SCRIPT FLUSH", "PFCOUNT a"), want: `||?||`},
		{name: "relative TTLs from old sources",
			stream: log("EXPIRE a 5", "SETEX a 5 v", "SET a v PX 5", "SET a v", "PEXPIREAT a 5", "RESTORE a 5 x"),
			want:   `3["PEXPIREAT" "a" "6000"]|3["SET" "a" "v"]|3["SET" "a" "v"]|3["SET" "a" "v"]|3["PEXPIREAT" "a" "5"]|3["RESTORE" "a" "1005"]`},
		{name: "absolute expiry times", stream: log("SET a px EXAT 5", "SET a v PXAT 5", "GETEX a PERSIST", "RESTORE a 5 x ABSTTL"),
			want: `3["SET" "a" "px"]|3["SET" "a" "v"]|3["GETEX" "a" "PERSIST"]|3["RESTORE" "a" "5"]`},
		{name: "unknown commands", stream: log("TS.ADD doc . 1"), wantErr: "TS.ADD"},
		{name: "unknown commands are skipped", stream: log("TS.ADD doc . 1", "TS.ADD doc . 2", "INCR a"), skips: true, want: `||3["INCR" "a"]`},
		{name: "scripts", stream: log("EVAL x 0"), skips: true, wantErr: "lua-replicate-commands"},
		{name: "not a command", stream: "hello\r\n", wantErr: "invalid command stream"},
		{name: "invalid database", stream: log("SELECT -1"), wantErr: "invalid command stream"},
	} {
		lines, f, err := cut(t, c.stream, c.skips)
		if got := strings.Join(lines, "|"); got != c.want {
			t.Errorf("%s: %s", c.name, got)
		}
		if c.wantErr == "" && (!errors.Is(err, io.EOF) || f.offset() != 1000+uint64(len(c.stream))) || c.wantErr != "" && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v at offset %d", c.name, err, f.offset())
		}
	}
	_, f, _ := cut(t, log("TS.ADD doc . 1", "TS.ADD doc . 2"), true)
	if left := (&survey{skipped: f.skipped}).unsupportedList(); !strings.Contains(left, "2 ×") || !strings.Contains(left, "TS.ADD") {
		t.Error("got the list of skipped commands ", left)
	}
}

// TestStreamChunksKeepOrderAndTransactions checks that the chunks of a replication stream contain every command once and in order, never
// split a transaction, and omit an incomplete transaction at the end.
func TestStreamChunksKeepOrderAndTransactions(t *testing.T) {
	const all = 5000
	var stream []byte
	for i := range all {
		stream = append(stream, log("MULTI", fmt.Sprint("SET a ", i), fmt.Sprint("SET b ", i), "EXEC")...)
	}
	completeBytes := len(stream)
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
				t.Fatalf("got %s, want %s", s.describeCommand(i), want)
			}
			n++
		}
		if n%2 != 0 || s.endOffset <= to {
			t.Fatalf("%d commands, from offset %d to %d", n, to, s.endOffset)
		}
		to = s.endOffset
	}
	<-ended
	if n != 2*all || to != uint64(completeBytes) {
		t.Errorf("got %d commands up to offset %d, want offset %d", n, to, completeBytes)
	}
}

// TestStreamReaderStopsWithoutConsumer checks that the goroutine that reads a replication stream exits on stop, even if no
// chunk is ever consumed.
func TestStreamReaderStopsWithoutConsumer(t *testing.T) {
	f := newFeedFromReader(strings.NewReader(strings.Repeat(log("INCR a"), 3*maxChunkCommands)), 0, nil, 0, false)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f.read()
	}()
	f.stop()
	<-ended
}

// FuzzFeed checks that parsing any replication stream terminates, and yields only complete commands.
func FuzzFeed(f *testing.F) {
	f.Add([]byte(log("SELECT 1", "MULTI", "SET a 1 PX 5", "EXEC", "REPLCONF GETACK *", "EXPIRE a 1")))
	f.Add([]byte("*2\r\n$536870912\r\nx"))
	f.Add([]byte(log("EXEC", "MULTI", "MULTI", "FUNCTION LOAD x", "GETEX a EX", "RESTORE a")))
	f.Fuzz(func(t *testing.T, b []byte) {
		lines, _, err := cut(t, string(b), true)
		if err == nil {
			t.Fatal("parsing ended without an error or EOF")
		}
		for _, line := range lines {
			if strings.Contains(line, errBadCommand.Error()) || strings.Contains(line, errTruncated.Error()) {
				t.Fatal(line)
			}
		}
	})
}

// TestChunksAreAppliedOnce checks that each replicated command is applied exactly once, although the target rejects commands and drops
// connections. An importer must also notice when another one has advanced the stored offset.
func TestChunksAreAppliedOnce(t *testing.T) {
	f, address, end := startFlawed(t)
	a := &applier{master: &master{}, worker: newWorker(&feed{}, &Target{seed: address}, &Dialer{}, nil), replicationID: func() string { return "history" }}
	a.stage = psync.Stage{Source: "redis://old:6379", Position: psync.Position{History: "history", Offset: 100}}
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
	a.stage.Offset-- // as if another importer had advanced
	s.endOffset++
	if err := a.apply(t.Context(), &s); !errors.Is(err, errImportLost) {
		t.Errorf("with a second importer: got %v, want errImportLost", err)
	}
	a.worker.close()
	end()
	f.mustHave(all * each)
	if f.lost == 0 {
		t.Error("the test lost no reply to EXEC")
	}
}

// TestStageRoundTrip checks that an import's progress, as stored on the target, survives encoding and parsing, and that
// malformed text is an error.
func TestStageRoundTrip(t *testing.T) {
	for _, s := range []psync.Stage{
		{Source: "redis://old:6379"}, {Source: "a source with blanks", Alone: true, DB: 127},
		{Source: "redis://[::1]:6379", Alone: true, Position: psync.Position{History: "history", Offset: 1 << 62}, DB: 3},
	} {
		if got, err := parseStage(s.String()); err != nil || *got != s || got.Copies() != (s.History == "") {
			t.Errorf("%q is %+v, %v", s.String(), got, err)
		}
	}
	for _, text := range []string{"", "history 1 2 alone", "history x 0 alone s", "history 1 -1 alone s", "history 1 1048577 alone s", "history 1 0 alone/0:128 s"} {
		if s, err := parseStage(text); !errors.Is(err, errBadStage) {
			t.Errorf("%q is %+v, %v", text, s, err)
		}
	}
}

// TestStreamDatabaseFromRDBHeader checks that the database in which a replication stream starts is read from the RDB file's
// repl-stream-db field, and is 0 if that field is missing or malformed.
func TestStreamDatabaseFromRDBHeader(t *testing.T) {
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
