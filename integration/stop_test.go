package integration

import (
	"strconv"
	"strings"
	"testing"
)

// Every kind of shutdown keeps the acknowledged writes, because they are in the log even without a final checkpoint.
func TestStopsKeepEverything(t *testing.T) {
	stops := map[string]func(t *testing.T, s *server){
		"SIGTERM":         func(_ *testing.T, s *server) { s.terminate() },
		"SHUTDOWN":        func(t *testing.T, s *server) { shutdown(t, s, "SHUTDOWN") },
		"SHUTDOWN SAVE":   func(t *testing.T, s *server) { shutdown(t, s, "SHUTDOWN", "SAVE") },
		"SHUTDOWN NOSAVE": func(t *testing.T, s *server) { shutdown(t, s, "SHUTDOWN", "NOSAVE") },
	}
	for name, stop := range stops {
		t.Run(name, func(t *testing.T) {
			s := startLarder(t)
			conn := connect(t, s)
			fill(t, conn, 1000)
			conn.save(t)
			conn.want(t, "+OK\r\n", "SET", "after", "the checkpoint")
			digest := digestOf(t, conn)
			stop(t, s)
			s.restart()
			conn = connect(t, s)
			conn.want(t, digest, "DEBUG", "DIGEST")
			conn.want(t, bulk("the checkpoint"), "GET", "after")
		})
	}
}

// shutdown sends a shutdown command, which has no reply, and waits for the server to exit.
func shutdown(t *testing.T, s *server, args ...string) {
	t.Helper()
	conn := connect(t, s)
	conn.put(args...)
	if err := conn.send(); err != nil {
		t.Fatal(err)
	}
	if reply, err := conn.reply(); err == nil {
		t.Fatalf("%s returned %s, want no reply", quoteArgs(args), shorten(reply))
	}
	if err := s.wait(t); err != nil {
		t.Errorf("%s: the server exited with %v:\n%s", quoteArgs(args), err, s.output.String())
	}
}

// fill writes n keys of several sizes, in one pipeline per hundred.
func fill(t testing.TB, conn *wire, n int) {
	t.Helper()
	for i := 0; i < n; i += 100 {
		count := min(100, n-i)
		for j := range count {
			key, value := filled(i + j)
			conn.put("SET", key, value)
		}
		if err := conn.send(); err != nil {
			t.Fatal(err)
		}
		for range count {
			if reply, err := conn.reply(); err != nil || reply != "+OK\r\n" {
				t.Fatalf("SET: %s, %v", shorten(reply), err)
			}
		}
	}
}

// filled returns the i-th key that fill writes, and its value.
func filled(i int) (key, value string) {
	key = "fill:" + string(rune('a'+i%26)) + strings.Repeat("k", i%7) + ":" + strconv.Itoa(i)
	return key, strings.Repeat(strconv.Itoa(i)+".", 1+i%300)
}

func TestUnknownDirectiveIsRefusedByName(t *testing.T) {
	t.Parallel()
	out := newLarder(t, t.TempDir(), "--no-such-directive", "1").refused()
	if !strings.Contains(out, "no-such-directive") {
		t.Errorf("the error does not name the directive:\n%s", out)
	}
}

func TestDebugReloadAndLoadAOF(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	fill(t, conn, 2000)
	conn.want(t, "+OK\r\n", "SET", "lasting", "x", "EX", "100000")
	for _, command := range []string{"RELOAD", "LOADAOF", "RELOAD"} {
		conn.want(t, "+OK\r\n", "SET", "since", command)
		digest := digestOf(t, conn)
		conn.want(t, "+OK\r\n", "DEBUG", command)
		conn.want(t, digest, "DEBUG", "DIGEST")
		conn.want(t, bulk(command), "GET", "since")
	}
}
