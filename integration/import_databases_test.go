package integration

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// findKvrocks returns the path of Kvrocks, or skips the test.
func findKvrocks(t *testing.T) string {
	t.Helper()
	for _, name := range []string{cmp.Or(os.Getenv("KVROCKS"), "kvrocks"), "../bin/kvrocks/bin/kvrocks"} {
		if program, err := exec.LookPath(name); err == nil {
			return program
		}
	}
	t.Skip("needs Kvrocks: run make tools-all, or name the program in KVROCKS")
	return ""
}

func startKvrocks(t *testing.T) *nodes.Server {
	t.Helper()
	s := &nodes.Server{Host: "127.0.0.1", Port: nodes.LocalPort(t)}
	nodes.StartProcess(t, exec.Command(findKvrocks(t), "--bind", s.Host, "--port", strconv.Itoa(s.Port), "--dir", t.TempDir()))
	eventually(t, "Kvrocks listens", func() bool {
		c, err := net.Dial("tcp", s.Addr())
		return err == nil && c.Close() == nil
	})
	return s
}

// connectIn returns a connection that has selected db.
func connectIn(t *testing.T, s *nodes.Server, db int) *respConn {
	t.Helper()
	c := connect(t, s)
	c.want(t, "+OK\r\n", "SELECT", strconv.Itoa(db))
	return c
}

// movedServer is a server with an application in database 0.
type movedServer struct {
	*nodes.Server
	conn  *respConn
	db    int // on the target
	round int
}

// write runs rounds of writes whose results change if one is lost or repeated.
func (s *movedServer) write(t *testing.T, rounds int) {
	t.Helper()
	for range rounds {
		s.round++
		for _, command := range []string{
			"INCR counter", "RPUSH list %[1]d", "SADD set %[1]d", "HSET hash %[1]d %[2]d", "ZADD zset %[1]d %[1]d",
			"SET session:%[1]d %[2]d PXAT 4000000000%[2]d00", "DEL session:%[3]d",
		} {
			if strings.Contains(command, "%") {
				command = fmt.Sprintf(command, s.round, s.db, s.round/2)
			}
			if got := s.conn.do(t, strings.Fields(command)...); got[0] == '-' {
				t.Fatalf("%s returned %q", command, got)
			}
		}
	}
}

// wantCopyIn checks that the server's database on the target has exactly its keys, values and TTLs.
func (s *movedServer) wantCopyIn(t *testing.T, target *nodes.Server) {
	t.Helper()
	to := connectIn(t, target, s.db)
	keys := s.conn.do(t, "KEYS", "*")
	reads := [][]string{{"KEYS", "*"}, {"SMEMBERS", "set"}, {"HKEYS", "hash"}, {"HVALS", "hash"}}
	for _, read := range reads {
		if got, want := inAnyOrder(t, to.do(t, read...)), inAnyOrder(t, s.conn.do(t, read...)); got != want {
			t.Errorf("database %d, %q: got %s, want %s", s.db, read, shorten(got), shorten(want))
		}
	}
	reads = [][]string{{"GET", "counter"}, {"LRANGE", "list", "0", "-1"}, {"ZRANGE", "zset", "0", "-1", "WITHSCORES"}}
	for _, key := range redistest.Elements(keys) {
		if strings.HasPrefix(key, "session:") {
			reads = append(reads, []string{"GET", key}, []string{"PEXPIRETIME", key})
		}
	}
	for _, read := range reads {
		to.want(t, s.conn.do(t, read...), read...)
	}
}

// busyQueue is a queue that must work at all times.
type busyQueue struct {
	producer, worker *respConn
	done             int
}

// work passes one job to a worker that is waiting for it.
func (q *busyQueue) work(t *testing.T) {
	t.Helper()
	q.done++
	job := strconv.Itoa(q.done)
	q.worker.enqueue("BLMOVE", "jobs", "done", "LEFT", "RIGHT", "0")
	if err := q.worker.flush(); err != nil {
		t.Fatal(err)
	}
	q.producer.want(t, ":1\r\n", "RPUSH", "jobs", job)
	if got, err := q.worker.readReply(); err != nil || got != bulk(job) {
		t.Fatalf("the worker got %q and error %v, want job %s", got, err, job)
	}
}

// Three servers in use, each with its data in database 0, move into one cluster: a Redis and a Valkey at once, and then a Kvrocks.
// The cluster's queue works throughout, although its leader is killed and a source is flushed. Finally one database is
// flushed, and restored from the log of its import.
func TestThreeServersBecomeOneCluster(t *testing.T) {
	long.Test(t, "waits for a failover")
	t.Parallel()
	var sources []*movedServer
	for i, s := range []*nodes.Server{
		nodes.StartRedis(t, "--repl-diskless-sync-delay", "0"),
		nodes.StartRedisProgram(t, redistest.Valkey.Program(t), "--repl-diskless-sync-delay", "0"),
		startKvrocks(t),
	} {
		sources = append(sources, &movedServer{Server: s, conn: connect(t, s), db: []int{0, 2, 3}[i]})
		sources[i].write(t, 200)
	}
	redis, valkey, kvrocks := sources[0], sources[1], sources[2]
	location := filepath.Join(t.TempDir(), "backups")
	members := startMembers(t, 3, failover, "--backup-to", location, "--backup-log-interval", "1")
	leader, followers := awaitLeader(t, members)
	mustRunLarder(t, "backup", "now", "--addr", leader.Addr(), "--to", location)
	queue := &busyQueue{producer: connectIn(t, followers[0], 1), worker: connectIn(t, followers[1], 1)}
	serve := func(active ...*movedServer) {
		queue.work(t)
		for _, s := range active {
			s.write(t, 5)
		}
	}
	serve()

	first := startLiveImport(t, redis.Server, followers[0])
	second := startLiveImport(t, valkey.Server, leader, "--db", "0:2")
	first.AwaitOutputWhile(t, "following", func() { serve(sources...) })
	second.AwaitOutputWhile(t, "following", func() { serve(sources...) })
	redis.conn.want(t, "+OK\r\n", "FLUSHALL")
	serve(sources...)
	leader.Kill()
	for _, s := range sources {
		s.write(t, 50)
	}
	for _, c := range []*respConn{queue.producer, queue.worker} {
		eventually(t, "the queue has a new leader", func() bool {
			got := c.do(t, "SET", "probe", "1")
			if strings.HasPrefix(got, "-READONLY") {
				t.Fatalf("the queue got %q", got)
			}
			return got == "+OK\r\n"
		})
	}
	serve(sources...)
	leader.Start()

	if code, out := runImport(t, followers[1], "finish"); code != 2 || !strings.Contains(out, "into database 2") {
		t.Errorf("finish without --db exited with code %d, want 2 and the list of imports: %s", code, out)
	}
	for i, p := range []*nodes.Process{first, second} {
		s := sources[i]
		to := connectIn(t, followers[1], s.db)
		serve(sources[i:]...)
		eventually(t, "the import has caught up", func() bool { return to.do(t, "GET", "counter") == s.conn.do(t, "GET", "counter") })
		serve(sources[i:]...)
		if code, out := runImport(t, followers[1], "finish", "--db", strconv.Itoa(s.db)); code != 0 {
			t.Fatalf("finish exited with code %d: %s\nthe import: %s", code, out, p.Output())
		}
		if err := p.Wait(t); err != nil {
			t.Fatalf("the import exited with %v: %s", err, p.Output())
		}
		to.want(t, ":0\r\n", "DEL", "writable")
	}

	third := startLiveImport(t, kvrocks.Server, followers[1], "--db", "0:3")
	third.AwaitOutputWhile(t, "following", func() { serve(kvrocks) })
	serve(kvrocks)
	if got := connectIn(t, followers[0], 3).do(t, "DEL", "counter"); !strings.HasPrefix(got, "-READONLY") {
		t.Errorf("a write to the scan's database returned %q, want READONLY", got)
	}
	if code := third.Interrupt(t); code != 0 {
		t.Fatalf("the import exited with code %d, want 0: %s", code, third.Output())
	}
	serve()
	for _, s := range sources {
		s.wantCopyIn(t, followers[0])
	}

	at := time.Now()
	eventually(t, "the clock has advanced", func() bool { return time.Since(at) > 100*time.Millisecond })
	connectIn(t, followers[0], valkey.db).want(t, "+OK\r\n", "FLUSHDB")
	serve()
	mustRunLarder(t, "backup", "mark", "flushed", "--addr", followers[0].Addr())
	mustRunLarder(t, "restore", location, "--at", at.Add(50*time.Millisecond).Format(time.RFC3339Nano),
		"--db", strconv.Itoa(valkey.db), "--into", followers[1].Addr(), "--scratch", t.TempDir())
	serve()
	for _, s := range sources {
		s.wantCopyIn(t, followers[0])
	}
	queue.producer.want(t, fmt.Sprintf(":%d\r\n", queue.done), "LLEN", "done")
}
