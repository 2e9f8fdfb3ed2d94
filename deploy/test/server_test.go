package test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// server is a running Larder.
type server struct {
	t           *testing.T
	port, admin string
	arguments   []string
	process     *exec.Cmd
}

func start(t *testing.T, arguments ...string) *server {
	t.Helper()
	s := &server{t: t, port: freePort(t), admin: freePort(t)}
	s.arguments = append([]string{"server", "--bind", "127.0.0.1", "--port", s.port, "--admin-port", s.admin, "--dir", t.TempDir()},
		arguments...)
	s.start()
	t.Cleanup(s.stop)
	return s
}

func (s *server) start() {
	s.t.Helper()
	s.process = exec.Command(program, s.arguments...)
	s.process.Stdout, s.process.Stderr = s.t.Output(), s.t.Output()
	if err := s.process.Start(); err != nil {
		s.t.Fatal(err)
	}
	end := time.Now().Add(waitTimeout)
	for _, port := range []string{s.admin, s.port} {
		for {
			c, err := net.Dial("tcp", "127.0.0.1:"+port)
			if err == nil {
				_ = c.Close()
				break
			}
			if time.Now().After(end) {
				s.t.Fatalf("the server does not answer: %v", err)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
}

func (s *server) stop() {
	_ = s.process.Process.Signal(os.Interrupt)
	_ = s.process.Wait()
}

// do sends commands, and returns their raw replies.
func (s *server) do(commands ...[]string) string {
	s.t.Helper()
	c, err := net.Dial("tcp", "127.0.0.1:"+s.port)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	var text strings.Builder
	for _, args := range append(commands, []string{"QUIT"}) {
		text.WriteString(wire(args))
	}
	go func() { _, _ = io.WriteString(c, text.String()) }()
	got, err := io.ReadAll(c)
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSuffix(string(got), "+OK\r\n")
}

// connect sends commands, waits for a reply of one line or more to each, and leaves the connection open until the test ends.
func (s *server) connect(commands ...[]string) {
	s.t.Helper()
	c, err := net.Dial("tcp", "127.0.0.1:"+s.port)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = c.Close() })
	in := bufio.NewReader(c)
	for _, args := range commands {
		if _, err := io.WriteString(c, wire(args)); err != nil {
			s.t.Fatal(err)
		}
		if reply, err := in.ReadString('\n'); err != nil || reply[0] == '-' {
			s.t.Fatalf("%q: %q, %v", args, reply, err)
		}
	}
}

// wire encodes a command in RESP.
func wire(args []string) string {
	var text strings.Builder
	fmt.Fprintf(&text, "*%d\r\n", len(args))
	for _, arg := range args {
		fmt.Fprintf(&text, "$%d\r\n%s\r\n", len(arg), arg)
	}
	return text.String()
}

// value returns the value of a string key.
func (s *server) value(key string) string {
	s.t.Helper()
	_, value, _ := strings.Cut(s.do([]string{"GET", key}), "\r\n")
	return strings.TrimSuffix(value, "\r\n")
}
