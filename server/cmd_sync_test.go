package server

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestSyncSendsConsistentRDBToSlowReader checks that SYNC streams a complete point-in-time RDB file that is larger than the output
// buffer limit, without blocking writes, also after another reader has disconnected.
func TestSyncSendsConsistentRDBToSlowReader(t *testing.T) {
	long.Costly(t, "needs a snapshot that exceeds the buffers of sockets")
	t.Parallel()
	ts := start(t, "enable-debug-command yes", "client-output-buffer-limit normal 4mb 2mb 1")
	c := ts.dial()
	c.Must("DEBUG POPULATE 20000 key 3000", "+OK\r\n")
	ask := func() *servertest.Client {
		reader := ts.dial()
		reader.Must("REPLCONF capa eof capa psync2", "+OK\r\n")
		reader.Must("REPLCONF rdb-only 1", "+OK\r\n")
		reader.Send("*1\r\n$4\r\nSYNC\r\n")
		return reader
	}
	gone := ask()
	if _, err := gone.In.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	_ = gone.Close()

	reader := ask()
	line, err := reader.In.ReadString('\n')
	mark, ok := strings.CutPrefix(strings.TrimSpace(line), "$EOF:")
	if err != nil || !ok || len(mark) != 40 {
		t.Fatalf("%q, %v", line, err)
	}
	f, err := rdb.NewFile(reader.In)
	if err != nil {
		t.Fatal(err)
	}
	keys := 0
	for {
		it, err := f.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if o, err := it.Part.Object(); err != nil || len(o.String) != 3000 {
			t.Fatalf("%s has %d bytes, %v", it.Key, len(o.String), err)
		}
		if keys++; keys == 1 { // these writes must not appear in the file
			c.Must("SET key:1 changed", "+OK\r\n")
			c.Must("SET key:19999 changed", "+OK\r\n")
		}
	}
	got := make([]byte, len(mark))
	if _, err := io.ReadFull(f.Rest(), got); err != nil || !bytes.Equal(got, []byte(mark)) || keys != 20000 {
		t.Errorf("%d keys, then %q, %v", keys, got, err)
	}
}

// fullResync requests a full synchronization as a Redis replica does. It returns the replication ID, the offset, and the
// number of keys in the file.
func fullResync(t *testing.T, reader *servertest.Client) (history string, offset int, keys int) {
	t.Helper()
	reader.Must("REPLCONF listening-port 6380 capa eof capa psync2", "+OK\r\n")
	reader.Send(servertest.Encode("PSYNC", "?", "-1"))
	var mark string
	if _, err := fmt.Fscanf(reader.In, "+FULLRESYNC %s %d\r\n$EOF:%s\r\n", &history, &offset, &mark); err != nil {
		t.Fatal(err)
	}
	f, err := rdb.NewFile(reader.In)
	for ; err == nil; keys++ {
		_, err = f.Next()
	}
	got := make([]byte, len(mark))
	if _, more := io.ReadFull(f.Rest(), got); !errors.Is(err, io.EOF) || more != nil || string(got) != mark {
		t.Fatalf("%q, %v, %v", got, err, more)
	}
	return history, offset, keys - 1
}

// TestReplicaWithoutEndMarks checks that a client that has not announced the eof capability gets the file's length, and then the
// later writes without an acknowledgement.
func TestReplicaWithoutEndMarks(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	c, reader := ts.dial(), ts.dial()
	c.Must("DEBUG POPULATE 500 key 3000", "+OK\r\n")
	reader.Send(servertest.Encode("PSYNC", "?", "-1"))
	var history string
	var offset, size, keys int64
	if _, err := fmt.Fscanf(reader.In, "+FULLRESYNC %s %d\r\n", &history, &offset); err != nil {
		t.Fatal(err)
	}
	c.Must("SET after 1", "+OK\r\n")
	if _, err := reader.In.ReadString('$'); err != nil { // newlines may precede it
		t.Fatal(err)
	}
	if _, err := fmt.Fscanf(reader.In, "%d\r\n", &size); err != nil {
		t.Fatal(err)
	}
	f, err := rdb.NewFile(io.LimitReader(reader.In, size))
	for keys = -1; err == nil; keys++ {
		_, err = f.Next()
	}
	if !errors.Is(err, io.EOF) || keys != 500 {
		t.Fatalf("got %d keys and %v, want 500 and the end of the file", keys, err)
	}
	wantStream(t, reader, servertest.Encode("SELECT", "0")+servertest.Encode("SET", "after", "1"))
}

// wantStream fails the test unless the next bytes from reader are want.
func wantStream(t *testing.T, reader *servertest.Client, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(reader.In, got); err != nil || string(got) != want {
		t.Fatalf("got %q, want %q, %v", got[:n], want, err)
	}
}

// TestReplicaGetsEveryChange checks that after its RDB file, a Redis replica receives the field TTLs that the file cannot hold and all
// later writes, and that it can resume with PSYNC after a disconnect.
func TestReplicaGetsEveryChange(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("HSET h f v", ":1\r\n")
	c.Must("HPEXPIREAT h 9999999999999 FIELDS 1 f", "*1\r\n:1\r\n")
	c.Must("SET before 1", "+OK\r\n")
	reader := ts.dial()
	history, offset, keys := fullResync(t, reader)
	if keys != 2 {
		t.Errorf("%d keys", keys)
	}
	c.Must("SET after 1 PXAT 9999999999999", "+OK\r\n")
	reader.Send(servertest.Encode("REPLCONF", "ACK", strconv.Itoa(offset)))
	zero := servertest.Encode("SELECT", "0")
	fieldTTL := zero + servertest.Encode("EVAL", command.TimeField, "1", "h", "f", "9999999999999")
	first := zero + servertest.Encode("SET", "after", "1", "PXAT", "9999999999999")
	wantStream(t, reader, fieldTTL+first)
	c.Must("INCR n", ":1\r\n")
	second := servertest.Encode("SET", "n", "1")
	wantStream(t, reader, second)
	reader.Must("GET n", "-ERR Replica can't interact with the keyspace\r\n")
	_ = reader.Close()

	again := ts.dial()
	again.Must("REPLCONF capa eof", "+OK\r\n")
	again.Send(servertest.Encode("PSYNC", history, strconv.Itoa(offset+len(fieldTTL)+len(first)+1)))
	wantStream(t, again, "+CONTINUE "+history+"\r\n"+second)
	c.Must("DEL n", ":1\r\n")
	wantStream(t, again, servertest.Encode("UNLINK", "n"))
	if history, _, keys := fullResync(t, ts.dial()); history == "" || keys != 3 { // this replica never acknowledges the file before the shutdown
		t.Errorf("%d keys in another copy", keys)
	}
}

// TestReplicaAtAnyNode checks that a Redis replica receives all writes from any node, leader or follower, also across a failover.
func TestReplicaAtAnyNode(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	c := list[0].dial()
	var nodes []*servertest.Client
	for _, ts := range list {
		nodes = append(nodes, ts.dial())
	}
	var readers []*servertest.Client
	for _, ts := range list {
		reader := ts.dial()
		_, offset, _ := fullResync(t, reader)
		reader.Send(servertest.Encode("REPLCONF", "ACK", strconv.Itoa(offset)))
		readers = append(readers, reader)
	}
	for _, value := range []string{"first", "second"} {
		servertest.Eventually(t, "a leader takes writes", func() bool { return c.Do("SET", "k", value) == "+OK\r\n" })
		for _, reader := range readers {
			for got := ""; got != servertest.Encode("SET", "k", value); { // the node may have lagged behind
				got = reader.Reply()
			}
		}
		if value == "first" {
			servertest.Eventually(t, "the leader transfers its leadership", func() bool {
				return slices.ContainsFunc(nodes, func(c *servertest.Client) bool { return c.Do("FAILOVER") == "+OK\r\n" })
			})
		}
	}
}

// TestBackupByRedisCLI checks that redis-cli --cluster backup, which sends SYNC without a handshake, fetches an RDB file with the data.
func TestBackupByRedisCLI(t *testing.T) {
	t.Parallel()
	cli, err := exec.LookPath("redis-cli")
	if err != nil {
		t.Skip(err)
	}
	port, dir := servertest.FreePort(t), t.TempDir()
	ts := start(t, "bind 127.0.0.1", fmt.Sprint("port ", port), "cluster-enabled yes")
	c := ts.dial()
	servertest.Eventually(t, "the cluster is up", func() bool { return c.Do("SET", "k", "v") == "+OK\r\n" })
	if out, err := exec.Command(cli, "--cluster", "backup", fmt.Sprint("127.0.0.1:", port), dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.rdb"))
	if err != nil || len(files) != 1 {
		t.Fatalf("the backup has the files %v, %v", files, err)
	}
	if file, err := os.ReadFile(files[0]); err != nil || !bytes.HasPrefix(file, []byte("REDIS")) || !bytes.Contains(file, []byte("\x01k\x01v")) {
		t.Errorf("the file has %q, %v", file, err)
	}
}

// TestSyncRejectsUnsupportedReplicas checks that SYNC from a replica and invalid
// REPLCONF options are rejected.
func TestSyncRejectsUnsupportedReplicas(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("REPLCONF listening-port 6380", "+OK\r\n")
	c.Must("REPLCONF capa eof capa psync2", "+OK\r\n")
	if got := c.Do("SYNC"); !strings.HasPrefix(got, "-ERR Redis replicas must use PSYNC") {
		t.Errorf("SYNC: %q", got)
	}
	c.Must("REPLCONF listening-port x", "-ERR value is not an integer or out of range\r\n")
	c.Must("REPLCONF what 1", "-ERR Unrecognized REPLCONF option: what\r\n")
	c.Must("REPLCONF capa", "-ERR syntax error\r\n")
	c.Must("REPLCONF rdb-filter-only keys", "-ERR Unsupported rdb-filter-only option: keys\r\n")
}
