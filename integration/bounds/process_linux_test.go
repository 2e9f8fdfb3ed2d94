package bounds

import (
	"bufio"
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
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/spawn"
)

// timeout bounds every wait. One command may take a minute on a busy machine.
const timeout = 5 * time.Minute

// server is a larder process on the loopback interface.
type server struct {
	t       *testing.T
	args    []string // the whole command line
	program string
	dir     string
	port    int
	log     string
	cmd     *exec.Cmd
}

func freePort(t *testing.T) int {
	t.Helper()
	port, err := nodes.FreePort("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// startServer starts a server with "maxmemory 64mb", whose data segment is limited to dataLimit as by "ulimit -d".
func startServer(t *testing.T, dataLimit string, directives ...string) *server {
	t.Helper()
	program, err := nodes.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	s := &server{t: t, program: program, dir: dir, port: freePort(t), log: filepath.Join(t.TempDir(), "log")}
	s.args = append([]string{"/bin/sh", "-c", `ulimit -d "$0" && exec "$@"`, dataLimit, program, "server", "--dir", dir, "--bind", "127.0.0.1",
		"--port", strconv.Itoa(s.port), "--maxmemory", "64mb", "--enable-debug-command", "yes"}, directives...)
	t.Cleanup(func() {
		s.kill()
		if text, _ := os.ReadFile(s.log); t.Failed() {
			log, _, _ := strings.Cut(string(text), "\ngoroutine ") // without the stacks of a crash
			t.Logf("the end of the log of the server on port %d:\n%s", s.port, log[max(len(log)-4000, 0):])
		}
	})
	s.start()
	return s
}

func (s *server) start() {
	s.t.Helper()
	log, err := os.OpenFile(s.log, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	s.cmd = exec.Command(s.args[0], s.args[1:]...)
	s.cmd.Stdout, s.cmd.Stderr, s.cmd.Env = log, log, nodes.StableLeaderEnv()
	if err := spawn.Start(s.cmd); err != nil {
		s.t.Fatal(err)
	}
}

// runTool runs a subcommand of the program against the server.
func (s *server) runTool(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(s.program, append(args, "--addr", "127.0.0.1:"+strconv.Itoa(s.port))...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}

func (s *server) kill() {
	if s.cmd != nil && s.cmd.ProcessState == nil {
		_ = s.cmd.Process.Kill() // it may have ended by itself
		_ = s.cmd.Wait()
	}
}

// peakMB returns the peak of the resident size since the last call or the start.
func (s *server) peakMB(t *testing.T) (mb int) {
	t.Helper()
	proc := fmt.Sprintf("/proc/%d/", s.cmd.Process.Pid)
	text, err := os.ReadFile(proc + "status")
	_, rest, _ := strings.Cut(string(text), "VmHWM:")
	if _, scanErr := fmt.Sscan(rest, &mb); err != nil || scanErr != nil {
		t.Fatalf("the server on port %d has ended: %v, %v", s.port, err, scanErr)
	}
	if err := os.WriteFile(proc+"clear_refs", []byte("5"), 0); err != nil {
		t.Fatal(err)
	}
	return mb >> 10
}

// client discards most of each reply, which may be larger than the test's memory should be.
type client struct {
	conn net.Conn
	in   *bufio.Reader
}

// connect waits until the server answers a read.
func (s *server) connect(t *testing.T) *client {
	t.Helper()
	for begun := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		conn, err := net.DialTimeout("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)), timeout)
		if err == nil {
			c := &client{conn, bufio.NewReaderSize(conn, 1<<16)}
			var r summarized
			if r, err = c.try([]string{"DBSIZE"}); err == nil && r.err == "" {
				s.t.Cleanup(func() { conn.Close() })
				return c
			}
			conn.Close()
		}
		if status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid)); time.Since(begun) > timeout || strings.Contains(string(status), "zombie") {
			t.Fatalf("the server on port %d does not answer: %v", s.port, err)
		}
	}
}

// summarized describes the replies of a pipeline.
type summarized struct {
	last string // the last line that is not a length
	err  string // the first error
	size int    // of all strings, in bytes
}

func (c *client) send(commands ...[]string) error {
	var out strings.Builder
	for _, words := range commands {
		out.WriteString(redistest.Encode(words...))
	}
	_ = c.conn.SetDeadline(time.Now().Add(timeout)) // the write reports a closed connection
	_, err := c.conn.Write([]byte(out.String()))
	return err
}

func (c *client) try(commands ...[]string) (r summarized, err error) {
	if err := c.send(commands...); err != nil {
		return r, err
	}
	for left := len(commands); left > 0; left-- {
		line, err := c.in.ReadString('\n')
		if err != nil {
			return r, err
		}
		text := strings.TrimSpace(line[1:])
		switch n, _ := strconv.Atoi(text); {
		case line[0] == '*':
			left += max(n, 0)
		case line[0] == '$' && n >= 0:
			r.size += n
			if _, err := c.in.Discard(n + len("\r\n")); err != nil {
				return r, err
			}
		case line[0] == '-' && r.err == "":
			r.err = text
		default:
			r.last = text
		}
	}
	return r, nil
}

// must runs a pipeline without errors, and returns the last line of its replies.
func (c *client) must(t *testing.T, commands ...[]string) string {
	t.Helper()
	r, err := c.try(commands...)
	if err != nil || r.err != "" {
		t.Fatalf("%.40q: %s %v", commands[0][:min(2, len(commands[0]))], r.err, err)
	}
	return r.last
}

func (c *client) do(t *testing.T, line string) string {
	t.Helper()
	return c.must(t, strings.Fields(line))
}

// await repeats a command until the last line of its reply is want.
func (c *client) await(t *testing.T, line, want string) {
	t.Helper()
	for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		r, err := c.try(strings.Fields(line))
		if err == nil && r.last == want {
			return
		}
		if err != nil || time.Since(begun) > timeout {
			t.Fatalf("%s returned %+v, %v; want %s", line, r, err, want)
		}
	}
}

// fill creates one of dataKeys with a value of largeSize.
func (c *client) fill(t *testing.T, key string) {
	t.Helper()
	var pipeline [][]string
	for words := range fill(key, largeSize) {
		pipeline = append(pipeline, words)
		if len(pipeline) == 500 || words[0] != "XADD" {
			c.must(t, pipeline...)
			pipeline = nil
		}
	}
}

// unnamedFiles counts the server's open files that have no name.
func (s *server) unnamedFiles() (n int) {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.cmd.Process.Pid))
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.HasSuffix(target, "(deleted)") {
			n++
		}
	}
	return n
}
