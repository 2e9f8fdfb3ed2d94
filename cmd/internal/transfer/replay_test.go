package transfer

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/replyio"
)

func write(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestAOFManifestParsing checks that an AOF manifest yields the base file and then the incremental files, and that malformed manifests
// and paths outside the directory are rejected.
func TestAOFManifestParsing(t *testing.T) {
	for text, want := range map[string]string{
		"file a.1.base.rdb seq 1 type b\nfile a.1.incr.aof seq 1 type i\nfile a.2.incr.aof seq 2 type i startoffset 5\n": "a.1.base.rdb a.1.incr.aof a.2.incr.aof",
		"# a remark\nfile a.2.incr.aof seq 2 type i\nfile \"a b\" seq 1 type b\nfile old seq 0 type h\n":                 "a b a.2.incr.aof",
		"file ../a seq 1 type b\n":                   "",
		"file a seq 1 type x\n":                      "",
		"file a seq 1 type b\nfile b seq 1 type b\n": "",
		"hello\n": "",
		"":        "",
		"file " + strings.Repeat("a", 1<<17) + " type b\n": "",
	} {
		dir := filepath.Join(t.TempDir(), "a[b]*")
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		write(t, dir, "a.manifest", text)
		write(t, dir, "temp-a.manifest", "file left.aof seq 9 type i\n")
		files, err := findLogs(dir)
		var names []string
		for _, f := range files {
			names = append(names, filepath.Base(f))
		}
		if got := strings.Join(names, " "); got != want || (err == nil) != (want != "") {
			t.Errorf("%.100q: %q, %v", text, got, err)
		}
	}
}

// replayed replays an AOF into an RDB file. It returns one element per resulting key, the unsupported commands, and
// whether the AOF was truncated.
func replayed(t *testing.T, log string) (keys []string, left map[string]*unsupported, cutOff bool, err error) {
	t.Helper()
	dir := t.TempDir()
	to := filepath.Join(dir, "out.rdb")
	left, cutOff, err = replayToRDB([]string{write(t, dir, "log.aof", log)}, dir, to, minReplayBudget, newIndexTracker(nil), func(string, uint64) {})
	if err != nil {
		return nil, nil, false, err
	}
	s, err := openSource(to)
	if err != nil {
		t.Fatal(err)
	}
	v, err := s.survey(func(uint64) {})
	if err != nil {
		t.Fatal(err)
	}
	return make([]string, v.keys), left, cutOff, nil
}

func log(commands ...string) string {
	var b []byte
	for _, c := range commands {
		var args [][]byte
		for word := range strings.FieldsSeq(c) {
			args = append(args, []byte(word))
		}
		b = replyio.AppendCommand(b, args...)
	}
	return string(b)
}

// TestReplayAOF checks the keys that result from replaying an AOF. A truncated command or transaction is dropped and reported, unknown
// commands are skipped, and failing commands or malformed input are errors.
func TestReplayAOF(t *testing.T) {
	value := strings.Repeat("x", replayBatchBytes)
	large := log("MULTI", "SET a "+value, "SELECT 1", "SET a "+value, "SET b 1")
	for _, c := range []struct {
		name, log    string
		keys, left   int
		cutOff, fail bool
	}{
		{name: "past deadlines", log: log("SELECT 3", "SET a 1 PXAT 5000", "INCR a", "PERSIST a"), keys: 1},
		{name: "time stamps", log: "#TS:1797780000\r\n" + log("SET a 1"), keys: 1},
		{name: "a transaction", log: log("MULTI", "SET a 1", "SET b 1", "EXEC"), keys: 2},
		{name: "half a transaction", log: log("SET a 1", "MULTI", "SET b 1"), keys: 1, cutOff: true},
		{name: "large transactions", log: large + log("DEL a", "EXEC", "MULTI", "SET c 1", "EXEC"), keys: 3},
		{name: "half a large transaction", log: log("SET c 1") + large, keys: 1, cutOff: true},
		{name: "half a command", log: log("SET a 1") + "*2\r\n$3\r\nDE", keys: 1, cutOff: true},
		{name: "unknown commands", log: log("SET b 1", "TS.ADD a . 1", "TS.ADD a . 2", "RENAME a c", "SET c 1"), keys: 1, left: 1},
		{name: "unknown options", log: log("SET a 1", "SET b 1", "SET b 2 LATER", "XGROUP LATER s g", "INCR c LATER"), keys: 1, left: 3},
		{name: "the state of IDMP", log: log("XADD s 1-0 f v", "XIDMPRECORD s producer message 1-0"), keys: 1},
		{name: "a failing command", log: log("LPUSH a 1", "INCR a"), fail: true},
		{name: "database out of range", log: log("SELECT 128", "SET a 1"), fail: true},
		{name: "not an AOF", log: "*1\r\nhello\r\n", fail: true},
	} {
		keys, left, cutOff, err := replayed(t, c.log)
		if len(keys) != c.keys || len(left) != c.left || cutOff != c.cutOff || (err != nil) != c.fail {
			t.Errorf("%s: got %d keys, %d unsupported commands, truncated %v, error %v", c.name, len(keys), len(left), cutOff, err)
		}
	}
}

// FuzzReadCommand checks that reading any AOF terminates with a known error, and that each parsed command survives
// encoding and parsing again.
func FuzzReadCommand(f *testing.F) {
	f.Add([]byte(log("SET a 1", "DEL a")))
	f.Add([]byte("*1000000\r\n$536870912\r\nx"))
	f.Fuzz(func(t *testing.T, b []byte) {
		in := bufio.NewReader(bytes.NewReader(b))
		for {
			args, err := readCommand(in)
			if err != nil {
				if !errors.Is(err, io.EOF) && !errors.Is(err, errTruncated) && !errors.Is(err, errBadCommand) {
					t.Fatal(err)
				}
				return
			}
			again, err := readCommand(bufio.NewReader(bytes.NewReader(replyio.AppendCommand(nil, args...))))
			if err != nil || !bytes.Equal(bytes.Join(again, []byte{0}), bytes.Join(args, []byte{0})) {
				t.Fatalf("%q reads back as %q, %v", args, again, err)
			}
		}
	})
}

// TestReplayToleratesRenameOfMissingKey checks that renaming a missing key does not fail a replay, although other errors do. Redis 7.0
// does not log a command that creates a string of zeros, and still loads such an AOF.
func TestReplayToleratesRenameOfMissingKey(t *testing.T) {
	keys, _, _, err := replayed(t, log("SELECT 0", "SET a 1", "RENAMENX zeros b", "RENAME zeros c", "SET d 1"))
	if err != nil || len(keys) != 2 {
		t.Errorf("%d keys, %v", len(keys), err)
	}
	if _, _, _, err := replayed(t, log("SELECT 0", "SET a x", "INCR a")); err == nil {
		t.Error("a command that fails for another reason was ignored")
	}
}

// TestReplayKeepsTimestamps checks that relative TTLs in an AOF, also within scripts, count from the start of the import. Absolute
// expiry times, even past ones, and the delivery times of pending stream entries are kept.
func TestReplayKeepsTimestamps(t *testing.T) {
	begun := time.Now().UnixMilli()
	dir := t.TempDir()
	delivered := begun - 5000
	text := log("SELECT 0", "SETEX relative 100 v", "SET option v", "EXPIRE option 100", "SET absolute v PXAT 5000", "APPEND absolute w",
		"XADD stream 5-1 f v", "XGROUP CREATE stream group 0", fmt.Sprintf("XCLAIM stream group worker 0 5-1 TIME %d RETRYCOUNT 1 FORCE JUSTID LASTID 5-1", delivered))
	text += string(replyio.AppendCommand(nil, []byte("EVAL"), []byte("return redis.call('SETEX', KEYS[1], 100, 'v')"), []byte("1"), []byte("script")))
	to := filepath.Join(dir, "out.rdb")
	if _, _, err := replayToRDB([]string{write(t, dir, "log.aof", text)}, dir, to, minReplayBudget, newIndexTracker(nil), func(string, uint64) {}); err != nil {
		t.Fatal(err)
	}
	in, err := os.Open(to)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	f, err := rdb.NewFile(in)
	if err != nil {
		t.Fatal(err)
	}
	seen := 0
	for {
		it, err := f.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		seen++
		o, err := it.Part.Object()
		if err != nil {
			t.Fatal(err)
		}
		switch key := string(it.Key); key {
		case "relative", "option", "script":
			if it.Expire < begun+100_000 || it.Expire > time.Now().UnixMilli()+100_000 {
				t.Errorf("%s expires at %d, want 100 s after the import", key, it.Expire)
			}
		case "absolute":
			if it.Expire != 5000 || string(o.String) != "vw" {
				t.Errorf("%s expires at %d, and has the value %q", key, it.Expire, o.String)
			}
		case "stream":
			for p := range o.Stream.Groups[0].Pending {
				if p.Time != delivered {
					t.Errorf("the entry was delivered at %d, want %d", p.Time, delivered)
				}
			}
		}
	}
	if seen != 5 {
		t.Errorf("got %d keys, want 5", seen)
	}
}
