package bounds

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/redistest"
)

// timeout bounds every wait. One command may take a minute on a busy machine.
const timeout = 5 * time.Minute

// larderProgram is the path of the binary under test.
var larderProgram string

func TestMain(m *testing.M) { os.Exit(nodes.Main(m, &larderProgram)) }

// server is a larder process whose memory use the tests measure.
type server struct {
	*nodes.Server
	t *testing.T // the test that owns the process, which outlives its subtests
}

// newServer configures a server with "maxmemory 64mb", whose data segment is limited to dataLimit as by "ulimit -d".
func newServer(t *testing.T, dataLimit string, directives ...string) *server {
	s := nodes.NewServer(t, larderProgram, t.TempDir(), append([]string{"--maxmemory", "64mb"}, directives...)...)
	s.Wrapper, s.StartTimeout = []string{"/bin/sh", "-c", `ulimit -d "$0" && exec "$@"`, dataLimit}, timeout
	return &server{s, t}
}

// startServer starts the result of newServer.
func startServer(t *testing.T, dataLimit string, directives ...string) *server {
	t.Helper()
	s := newServer(t, dataLimit, directives...)
	s.Start()
	return s
}

// maxProgramMB is the part of the memory bound that is meant for the program's code. The kernel maps more, around the pages that are
// used, and drops that when memory is short.
const maxProgramMB = 40

// programMB returns the resident size of the program's own file.
func (s *server) programMB(t *testing.T) int {
	t.Helper()
	proc := fmt.Sprintf("/proc/%d/", s.Cmd.Process.Pid)
	path, err := os.Readlink(proc + "exe")
	text, readErr := os.ReadFile(proc + "smaps")
	if err != nil || readErr != nil {
		t.Fatal(err, readErr)
	}
	total := 0
	for _, mapping := range strings.Split(string(text), " "+path+"\n")[1:] {
		_, rest, _ := strings.Cut(mapping, "\nRss:")
		var kb int
		if _, err := fmt.Sscan(rest, &kb); err != nil {
			t.Fatal(err)
		}
		total += kb
	}
	return total >> 10
}

// peakMB returns the peak of the resident size since the last call or the start. It counts at most maxProgramMB of the program.
func (s *server) peakMB(t *testing.T) (mb int) {
	t.Helper()
	proc := fmt.Sprintf("/proc/%d/", s.Cmd.Process.Pid)
	text, err := os.ReadFile(proc + "status")
	_, rest, _ := strings.Cut(string(text), "VmHWM:")
	if _, scanErr := fmt.Sscan(rest, &mb); err != nil || scanErr != nil {
		t.Fatalf("the server on port %d has exited: %v, %v", s.Port, err, scanErr)
	}
	if err := os.WriteFile(proc+"clear_refs", []byte("5"), 0); err != nil {
		t.Fatal(err)
	}
	return mb>>10 - max(0, s.programMB(t)-maxProgramMB)
}

// client discards most of each reply, which may be larger than the test's memory should be.
type client struct {
	conn net.Conn
	in   *bufio.Reader
}

// connect waits until the server answers a read, and returns a client.
func (s *server) connect(t *testing.T) *client {
	t.Helper()
	if err := s.AwaitReady(); err != nil {
		t.Fatal(err)
	}
	conn, err := net.DialTimeout("tcp", s.Addr(), timeout)
	if err != nil {
		t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	c := &client{conn, bufio.NewReaderSize(conn, 1<<16)}
	c.await(t, "EXISTS absent", "0")
	return c
}

// replySummary describes the replies of a pipeline.
type replySummary struct {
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

func (c *client) try(commands ...[]string) (r replySummary, err error) {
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
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.Cmd.Process.Pid))
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.HasSuffix(target, "(deleted)") {
			n++
		}
	}
	return n
}
