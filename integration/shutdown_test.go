package integration

import (
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
)

// Every kind of shutdown keeps the acknowledged writes, because they are in the log even without a final checkpoint.
func TestShutdownKeepsAcknowledgedWrites(t *testing.T) {
	stops := map[string]func(t *testing.T, s *nodes.Server){
		"SIGTERM":         func(_ *testing.T, s *nodes.Server) { s.Terminate() },
		"SHUTDOWN":        func(t *testing.T, s *nodes.Server) { shutdown(t, s, "SHUTDOWN") },
		"SHUTDOWN SAVE":   func(t *testing.T, s *nodes.Server) { shutdown(t, s, "SHUTDOWN", "SAVE") },
		"SHUTDOWN NOSAVE": func(t *testing.T, s *nodes.Server) { shutdown(t, s, "SHUTDOWN", "NOSAVE") },
	}
	for name, stop := range stops {
		t.Run(name, func(t *testing.T) {
			s := startLarder(t)
			conn := connect(t, s)
			fillKeys(t, conn, 1000)
			conn.save(t)
			conn.want(t, "+OK\r\n", "SET", "after", "the checkpoint")
			digest := digestOf(t, conn)
			stop(t, s)
			s.Start()
			conn = connect(t, s)
			conn.want(t, digest, "DEBUG", "DIGEST")
			conn.want(t, bulk("the checkpoint"), "GET", "after")
		})
	}
}

// shutdown sends a shutdown command, which has no reply, and waits for the server to exit.
func shutdown(t *testing.T, s *nodes.Server, args ...string) {
	t.Helper()
	conn := connect(t, s)
	conn.enqueue(args...)
	if err := conn.flush(); err != nil {
		t.Fatal(err)
	}
	if reply, err := conn.readReply(); err == nil {
		t.Fatalf("%s returned %s, want no reply", quoteArgs(args), shorten(reply))
	}
	if err := s.Wait(t); err != nil {
		t.Errorf("%s: the server exited with %v:\n%s", quoteArgs(args), err, s.Output())
	}
}

// fillKeys writes n keys of several sizes, in one pipeline per hundred.
func fillKeys(t testing.TB, conn *respConn, n int) {
	t.Helper()
	for i := 0; i < n; i += 100 {
		count := min(100, n-i)
		for j := range count {
			key, value := filledKey(i + j)
			conn.enqueue("SET", key, value)
		}
		if err := conn.flush(); err != nil {
			t.Fatal(err)
		}
		for range count {
			if reply, err := conn.readReply(); err != nil || reply != "+OK\r\n" {
				t.Fatalf("SET returned %s, %v; want OK", shorten(reply), err)
			}
		}
	}
}

// filledKey returns the i-th key that fillKeys writes, and its value.
func filledKey(i int) (key, value string) {
	key = "fill:" + string(rune('a'+i%26)) + strings.Repeat("k", i%7) + ":" + strconv.Itoa(i)
	return key, strings.Repeat(strconv.Itoa(i)+".", 1+i%300)
}

func TestUnknownDirectiveIsRefusedByName(t *testing.T) {
	t.Parallel()
	out := newLarder(t, t.TempDir(), "--no-such-directive", "1").WantRefusal()
	wantContains(t, out, "no-such-directive")
}

func TestDebugReloadAndLoadAOF(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	fillKeys(t, conn, 2000)
	conn.want(t, "+OK\r\n", "SET", "expiring", "x", "EX", "100000")
	for _, command := range []string{"RELOAD", "LOADAOF", "RELOAD"} {
		conn.want(t, "+OK\r\n", "SET", "since", command)
		digest := digestOf(t, conn)
		conn.want(t, "+OK\r\n", "DEBUG", command)
		conn.want(t, digest, "DEBUG", "DIGEST")
		conn.want(t, bulk(command), "GET", "since")
	}
}
