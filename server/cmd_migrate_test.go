package server

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// relay forwards a new TCP port to a server's Unix socket. It calls seen, if set, with each piece of data before forwarding it.
func relay(t *testing.T, path string, seen func(piece []byte)) (port string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() }) // ends the accept loop
	go func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("unix", path)
			if err != nil {
				_ = in.Close() // the client sees the failure
				return
			}
			go func() {
				_, _ = io.Copy(in, out) // either end may close first
				_ = in.Close()
			}()
			go func() {
				_, _ = io.Copy(watchedPipe{out, seen}, in)
				_ = out.Close()
			}()
		}
	}()
	_, port, err = net.SplitHostPort(ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return port
}

type watchedPipe struct {
	io.Writer
	seen func(piece []byte)
}

func (p watchedPipe) Write(b []byte) (int, error) {
	if p.seen != nil {
		p.seen(b)
	}
	return p.Writer.Write(b)
}

// values creates keys of several types, and readings reads them back.
const (
	values = `
SET string hello
SET dying soon PXAT 4000000000000
SET number 12345
RPUSH list a b c
HSET hash f v g w
SADD set 1 2 3
SADD words a
ZADD zset 1.5 a -inf b
`
	readings = `
GET string
GET dying
PEXPIREAT dying 4000000000000 XX
GET number
LRANGE list 0 -1
HGET hash f
HLEN hash
SMISMEMBER set 1 2 3 4
SMEMBERS words
ZRANGE zset 0 -1 WITHSCORES
GET large
DBSIZE
`
	valueKeys = "string dying number list hash set words zset large"
)

// runEach sends commands one by one.
func runEach(c *servertest.Client, commands string) (replies string) {
	c.T.Helper()
	for l := range strings.Lines(strings.TrimSpace(commands)) {
		replies += c.Do(strings.Fields(l)...)
	}
	return replies
}

// TestMigrate checks that MIGRATE copies and moves keys of several types from Larder to redis-server, back to Larder, and on to another
// Larder. Without REPLACE, existing keys are an error and stay on the source.
func TestMigrate(t *testing.T) {
	t.Parallel()
	theirs, first, second, third := startRedis(t), start(t), start(t), start(t)
	from := first.dial()
	runEach(from, values)
	from.Do("SET", "large", strings.Repeat("all sorts of bytes ", 200_000)) // larger than one batch of MIGRATE
	want := runEach(from, readings)
	for _, next := range []struct {
		path string
		c    *servertest.Client
	}{{theirs.path, theirs.dial()}, {second.path, second.dial()}, {third.path, third.dial()}} {
		port := relay(t, next.path, nil)
		send := func(option string) string {
			words := append([]string{"MIGRATE", "127.0.0.1", port, "", "0", "60000"}, strings.Fields(option)...)
			return from.Do(append(words, strings.Fields("KEYS nosuch "+valueKeys)...)...)
		}
		if got := send("COPY"); got != "+OK\r\n" {
			t.Fatalf("a copy: %q", got)
		}
		if got := runEach(next.c, readings); got != want {
			t.Errorf("copied:\n%.300q\n%.300q", got, want)
		}
		if got := send(""); got != "-ERR Target instance replied with error: BUSYKEY Target key name already exists.\r\n" {
			t.Errorf("existing keys: %q", got)
		}
		if got := runEach(from, readings); got != want {
			t.Errorf("the source changed after a refused MIGRATE:\n%.300q\n%.300q", got, want)
		}
		if got := send("REPLACE"); got != "+OK\r\n" {
			t.Errorf("a move: %q", got)
		}
		from.Must("DBSIZE", ":0\r\n")
		if got := runEach(next.c, readings); got != want {
			t.Errorf("moved:\n%.300q\n%.300q", got, want)
		}
		if got := send(""); got != "+NOKEY\r\n" {
			t.Errorf("nothing to move: %q", got)
		}
		from = next.c
	}
}

// TestMigrateErrorsMatchRedis checks that MIGRATE reports bad arguments, an unreachable or unresponsive target and failed logins as
// redis-server does, and that it is refused in a transaction.
func TestMigrateErrorsMatchRedis(t *testing.T) {
	t.Parallel()
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections, but never replies
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unresponsive.Close() }()
	closed := fmt.Sprint(servertest.FreePort(t)) // the kernel gives no other listener this port
	port := relay(t, startRedis(t).path, nil)
	names := strings.NewReplacer("PORT", port, "CLOSED", closed)
	a, b := startRedis(t).dial(), start(t).dial()
	for l := range strings.Lines(names.Replace(strings.TrimSpace(`
MIGRATE
MIGRATE 127.0.0.1 PORT k 0
MIGRATE 127.0.0.1 CLOSED nosuch 0 100
SET k 1
MIGRATE 127.0.0.1 PORT k x 100
MIGRATE 127.0.0.1 PORT k 0 x
MIGRATE 127.0.0.1 PORT k 0 100 NOSUCH
MIGRATE 127.0.0.1 PORT k 0 100 AUTH
MIGRATE 127.0.0.1 PORT k 0 100 AUTH2 a
MIGRATE 127.0.0.1 PORT k 0 100 KEYS a
MIGRATE 127.0.0.1 PORT k 99 60000
MIGRATE 127.0.0.1 PORT k 0 60000 AUTH2 a b
MIGRATE 127.0.0.1 CLOSED k 0 60000
GET k
COMMAND GETKEYS MIGRATE 127.0.0.1 PORT k 0 100 COPY
`))) {
		words := strings.Fields(l)
		if got, want := b.Do(words...), a.Do(words...); got != want {
			t.Errorf("%s ours   %q\n theirs %q", l, got, want)
		}
	}
	// On a busy machine the timeout may expire while a server connects or writes, which gives a different error than while it reads.
	for timeout := 100; ; timeout *= 2 {
		words := []string{"MIGRATE", "127.0.0.1", portOf(unresponsive), "k", "0", fmt.Sprint(timeout)}
		got, want := b.Do(words...), a.Do(words...)
		if got == want {
			break
		}
		if timeout > 5000 {
			t.Fatalf("%s: ours %q, theirs %q", words, got, want)
		}
	}
	b.Must("GET k", a.Do("GET", "k"))
	b.Must("MULTI", "+OK\r\n")
	b.Must("MIGRATE 127.0.0.1 "+port+" k 0 100", "-ERR Command not allowed inside a transaction\r\n")
}

func portOf(ln net.Listener) string {
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	return port
}

// TestMigrateKeepsConcurrentlyModifiedKey checks that a key that is written during its transfer stays on the source, with an error,
// while the other keys are moved.
func TestMigrateKeepsConcurrentlyModifiedKey(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t), start(t)
	c, other := ours.dial(), ours.dial()
	port := relay(t, theirs.path, func(piece []byte) {
		if bytes.Contains(piece, []byte("RESTORE")) {
			other.Do("INCR", "busy")
		}
	})
	c.Must("SET busy 1", "+OK\r\n")
	c.Must("SET quiet 1", "+OK\r\n")
	got := c.Do("MIGRATE", "127.0.0.1", port, "", "0", "60000", "KEYS", "busy", "quiet")
	if !strings.HasPrefix(got, "-ERR the key 'busy' was modified during the transfer") {
		t.Errorf("MIGRATE: %q", got)
	}
	c.Must("GET busy", servertest.Bulk("2"))
	c.Must("EXISTS quiet", ":0\r\n")
	there := theirs.dial()
	there.Must("MGET busy quiet", "*2\r\n"+servertest.Bulk("1")+servertest.Bulk("1"))
}

// TestMigrateOfExpiringKeys checks that MIGRATE succeeds although its keys keep expiring during the transfer.
func TestMigrateOfExpiringKeys(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t), start(t)
	c, port := ours.dial(), relay(t, theirs.path, nil)
	for range 5 {
		list := []string{"MIGRATE", "127.0.0.1", port, "", "0", "60000", "REPLACE", "KEYS"}
		commands := "SET lasting 1\n"
		for i := range 256 - 1 {
			key := fmt.Sprint("k", i)
			list = append(list, key)
			commands += fmt.Sprintln("SET", key, 1, "PX", 20+i)
		}
		c.Send(servertest.Pipeline(commands) + servertest.Encode(append(list, "lasting")...))
		for range 256 + 1 {
			c.Want("+OK\r\n")
		}
		c.Must("EXISTS lasting", ":0\r\n")
	}
}

// TestMigrateInCluster checks that MIGRATE in cluster mode moves keys of one slot, and rejects keys of different slots.
func TestMigrateInCluster(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t), start(t, "cluster-enabled yes")
	c, port := ours.dial(), relay(t, theirs.path, nil)
	c.Must("MSET {a}1 1 {a}2 2", "+OK\r\n")
	move := func(keys ...string) string {
		return c.Do(append([]string{"MIGRATE", "127.0.0.1", port, "", "0", "60000", "KEYS"}, keys...)...)
	}
	if got := move("{a}1", "b"); !strings.HasPrefix(got, "-CROSSSLOT ") {
		t.Errorf("of two slots: %q", got)
	}
	if got := move("{a}1", "{a}2", "{a}3"); got != "+OK\r\n" {
		t.Errorf("of one slot: %q", got)
	}
	c.Must("EXISTS {a}1 {a}2", ":0\r\n")
	theirs.dial().Must("MGET {a}1 {a}2", "*2\r\n"+servertest.Bulk("1")+servertest.Bulk("2"))
}

// TestMigrateFromRedisCluster checks that a Redis Cluster node can MIGRATE a key to Larder, with and without cluster mode.
func TestMigrateFromRedisCluster(t *testing.T) {
	t.Parallel()
	theirs := startClusterRedis(t).dial()
	for _, ours := range []*testServer{start(t), start(t, "cluster-enabled yes")} {
		theirs.Must("SET k 1", "+OK\r\n")
		theirs.Must("MIGRATE 127.0.0.1 "+relay(t, ours.path, nil)+" k 0 60000", "+OK\r\n")
		theirs.Must("EXISTS k", ":0\r\n")
		ours.dial().Must("GET k", servertest.Bulk("1"))
	}
}

// TestStopEndsMigrate checks that shutdown does not wait for a MIGRATE whose target never replies.
func TestStopEndsMigrate(t *testing.T) {
	t.Parallel()
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unresponsive.Close() }()
	ours := start(t)
	c := ours.dial()
	c.Must("SET k 1", "+OK\r\n")
	c.Send(servertest.Line("MIGRATE 127.0.0.1 " + portOf(unresponsive) + " k 0 3600000"))
	conn, err := unresponsive.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		ours.end(false)
	}()
	select {
	case <-ended:
	case <-time.After(servertest.Timeout):
		t.Fatal("the server waits for MIGRATE's target")
	}
}

// TestMigrateToItself checks that MIGRATE to the same server and database fails without deleting the key, and that it can move the key
// to another database.
func TestMigrateToItself(t *testing.T) {
	t.Parallel()
	ours := start(t)
	c, port := ours.dial(), relay(t, ours.path, nil)
	c.Must("SET k 1", "+OK\r\n")
	if got := c.Do("MIGRATE", "127.0.0.1", port, "k", "0", "60000", "REPLACE"); got[0] != '-' {
		t.Errorf("to itself: %q", got)
	}
	c.Must("GET k", servertest.Bulk("1"))
	c.Must("MIGRATE 127.0.0.1 "+port+" k 1 60000", "+OK\r\n")
	c.Must("EXISTS k", ":0\r\n")
	c.Must("SELECT 1", "+OK\r\n")
	c.Must("GET k", servertest.Bulk("1"))
}

// TestMigrateFromFollower checks that MIGRATE works when it is sent to a follower, which forwards it.
func TestMigrateFromFollower(t *testing.T) {
	t.Parallel()
	theirs := startRedis(t)
	_, follower := startPair(t)
	c := follower.dial()
	c.Must("SET k 1", "+OK\r\n")
	c.Must("MIGRATE 127.0.0.1 "+relay(t, theirs.path, nil)+" k 0 60000", "+OK\r\n")
	c.Must("EXISTS k", ":0\r\n")
	theirs.dial().Must("GET k", servertest.Bulk("1"))
}
