package integration

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/spawn"
)

func TestRedisCLI(t *testing.T) {
	t.Parallel()
	cli := spawn.Program(t, "redis-cli")
	s := startLarder(t)
	port := strconv.Itoa(s.Port)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"SET", "greeting", "hello"}, "OK\n"},
		{[]string{"GET", "greeting"}, "hello\n"},
		{[]string{"-3", "GET", "greeting"}, "hello\n"},
		{[]string{"INCR", "greeting"}, "ERR value is not an integer or out of range\n\n"},
		{[]string{"-n", "3", "DBSIZE"}, "0\n"},
		{[]string{"--scan", "--pattern", "gr*"}, "greeting\n"},
		{[]string{"EVALX"}, "ERR unknown command 'EVALX', with args beginning with: \n\n"},
	} {
		out, err := runTool(cli, append([]string{"-p", port}, c.args...)...)
		if out != c.want {
			t.Errorf("redis-cli %v: got %q, %v; want %q", c.args, out, err, c.want)
		}
	}
	if out, err := runTool(cli, "-p", port, "help", "set"); err != nil || !strings.Contains(out, "key value [NX|XX|IFEQ ifeq-value|IFNE ifne-value|IFDEQ ifdeq-digest|IFDNE ifdne-digest] [GET] [EX seconds|") {
		t.Errorf("redis-cli help set: got %v and %q, want the syntax of SET", err, out)
	}
	if out, err := runToolWithInput([]byte("SET a 1\nINCR a\nGET a\n"), cli, "-p", port); out != "OK\n2\n2\n" {
		t.Errorf("redis-cli with commands on its input: got %q, %v; want OK, 2 and 2", out, err)
	}
	for _, args := range [][]string{{"INFO"}, {"CONFIG", "GET", "*"}, {"CLIENT", "LIST"}, {"COMMAND", "DOCS"}, {"-r", "3", "PING"}, {"--bigkeys"}, {"--memkeys"}} {
		if out, err := runTool(cli, append([]string{"-p", port}, args...)...); err != nil || strings.HasPrefix(out, "ERR") || out == "" {
			t.Errorf("redis-cli %v: got %v and %s, want a reply without an error", args, err, shorten(out))
		}
	}
}

func TestRedisBenchmark(t *testing.T) {
	program := spawn.Program(t, "redis-benchmark")
	s := startLarder(t)
	out, err := runTool(program, "-p", strconv.Itoa(s.Port), "-t", "set,get,incr,mset", "-n", "10000", "-P", "16", "-r", "1000", "-q")
	if err != nil || !strings.Contains(out, "requests per second") || strings.Contains(out, "rror") {
		t.Errorf("redis-benchmark: got %v and %q, want rates without errors", err, out)
	}
	t.Log(strings.ReplaceAll(out, "\r", "\n"))
	connect(t, s).want(t, "+PONG\r\n", "PING")
}

// The log of a killed server passes aof check, is readable with aof cat, and reproduces the data on a redis-server with aof export.
func TestLogTools(t *testing.T) {
	t.Parallel()
	cli := spawn.Program(t, "redis-cli")
	s := startLarder(t)
	conn := connect(t, s)
	fillKeys(t, conn, 1500)
	for line := range strings.SplitSeq(`SET expiring x EX 100000
SET gone x PXAT 1
INCRBYFLOAT number 10.5
APPEND string "a\x00b\r\n"
SETBIT bits 1000 1
BITFIELD field SET u8 3 200 INCRBY i5 100 1
RENAME string renamed
COPY renamed copied DB 3
SELECT 2
SET elsewhere 2
SELECT 5
SET dropped x
FLUSHDB
SWAPDB 2 7
MULTI
SET within x EX 100000
SELECT 9
INCR within
GET within
SET gone x PX 1
EXEC
GETDEL nothing
GETEX expiring PERSIST
HSET hash a 1 b 2
HINCRBYFLOAT hash a 0.1
EXPIRE hash 1000
RPUSH list a b c d
LMOVE list other LEFT RIGHT
LINSERT list BEFORE c x
SADD set 3 1 2 x
SADD integers 1 2 3
SMOVE set integers x
ZADD scores 1 a 2.5 b inf c
ZINCRBY scores -0.1 a
ZPOPMIN scores
ZRANGESTORE ranged scores 0 -1
SORT integers ALPHA STORE sorted
COPY hash hash2 DB 3
RENAME other another
SADD random a b c
SPOP random
DEL random`, "\n") {
		if reply := conn.do(t, redistest.Words(t, line)...); reply[0] == '-' {
			t.Errorf("%s: %s", line, reply)
		}
	}
	// EXISTS also deletes the expired key, which the digest would otherwise include.
	eventually(t, "a key with a TTL of 1 ms expires", func() bool { return conn.do(t, "EXISTS", "gone") == ":0\r\n" })
	digest := digestOf(t, conn)
	s.Kill()

	if out, err := runTool(larderProgram, "aof", "check", s.Dir); err != nil {
		t.Errorf("aof check: %v\n%s", err, out)
	}
	out, err := runTool(larderProgram, "aof", "cat", s.Dir)
	if err != nil || !strings.Contains(out, "expiring") || !strings.Contains(out, "BITFIELD") {
		t.Errorf("aof cat: got %v and %s, want the logged commands", err, shorten(out))
	}
	var warning strings.Builder
	exporting := exec.Command(larderProgram, "aof", "export", s.Dir)
	exporting.Stderr = &warning
	export, err := exporting.Output()
	if err != nil || !strings.Contains(warning.String(), "1 SPOP") {
		t.Fatalf("aof export: got %v and %q, want a warning about 1 SPOP", err, warning.String())
	}
	peer := nodes.StartRedis(t)
	out, err = runToolWithInput(export, cli, "-p", strconv.Itoa(peer.Port), "--pipe")
	if err != nil || !strings.Contains(out, "errors: 0") {
		t.Errorf("redis-cli --pipe: got %v and %q, want errors: 0", err, out)
	}
	redisConn := connect(t, peer)
	redisConn.want(t, "$-1\r\n", "GET", "gone") // redis-server's digest includes an expired key until it is accessed
	redisConn.want(t, digest, "DEBUG", "DIGEST")
	s.Start()
	connect(t, s).want(t, digest, "DEBUG", "DIGEST")
}

// aof check reports a flipped bit in a cleanly closed log, with the file's name.
func TestLogCheckReportsDamagedFile(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "torn", strings.Repeat("z", 300))
	fillKeys(t, conn, 300)
	s.Terminate()
	file := lastLogSegment(t, filepath.Join(s.Dir, logDir))
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	content[bytes.LastIndex(content, tornMarker)] ^= 1
	if err := os.WriteFile(file, content, 0o644); err != nil {
		t.Fatal(err)
	}
	out, err := runTool(larderProgram, "aof", "check", s.Dir)
	if err == nil || !strings.Contains(out, filepath.Base(file)) {
		t.Errorf("aof check returned %v, want an error that names %s:\n%s", err, filepath.Base(file), out)
	}
}

// logDir is the log's directory within a server's data directory.
const logDir = "log"
