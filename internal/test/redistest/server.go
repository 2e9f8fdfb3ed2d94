// Package redistest supports tests that compare Larder with Redis. It starts a real redis-server, and provides a raw RESP client for
// both servers.
package redistest

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/spawn"
)

// Timeout is the timeout for events that must happen. Only a failing test reaches it.
const Timeout = 90 * time.Second

// Server is a redis-server that is killed when its test ends. Tests are written for version 7.0.
type Server struct {
	Socket string // the path of the Unix socket on which it listens
	t      testing.TB
}

// Start starts a redis-server without persistence that listens only on a Unix socket. The directives are command-line arguments that
// can override this. If redis-server is not installed, the test is skipped, or fails with CI=true.
func Start(t testing.TB, directives ...string) *Server {
	t.Helper()
	return startProgram(t, spawn.Program(t, "redis-server"), directives)
}

func startProgram(t testing.TB, program string, directives []string) *Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "redis") // t.TempDir may be too long for a socket path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // best effort
	socket := filepath.Join(dir, "s")
	return launch(t, program, socket, append([]string{"--port", "0", "--unixsocket", socket, "--save", "", "--dir", dir}, directives...))
}

// StartWithArgs starts a redis-server with exactly these arguments, which must make it listen on socket.
func StartWithArgs(t testing.TB, socket string, args ...string) *Server {
	t.Helper()
	return launch(t, spawn.Program(t, "redis-server"), socket, args)
}

func launch(t testing.TB, program, socket string, args []string) *Server {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C") // fixes the collation of SORT ALPHA
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // killed, or reported by the loop below
		close(exited)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited already
		<-exited
	})
	s := &Server{socket, t}
	for deadline := time.Now().Add(Timeout); !s.ready(); {
		select {
		case <-exited:
			t.Fatalf("redis-server exited during startup: %s", output.String())
		case <-time.After(5 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			t.Fatal("redis-server does not respond")
		}
	}
	return s
}

// ready reports whether the server accepts commands, possibly only after authentication.
func (s *Server) ready() bool {
	err := Ping("unix", s.Socket)
	return err == nil || strings.Contains(err.Error(), "-NOAUTH ")
}

// Ping returns an error unless the server at addr replies to PING with PONG.
func Ping(network, addr string) error {
	conn, err := net.DialTimeout(network, addr, 5*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte("PING\r\n")); err != nil {
		return err
	}
	var reply bytes.Buffer
	if err := ReadReply(bufio.NewReader(conn), &reply); err != nil {
		return err
	}
	if reply.String() != "+PONG\r\n" {
		return fmt.Errorf("unexpected reply %q", reply.String())
	}
	return nil
}

// Dial returns a new client of the server.
func (s *Server) Dial() *Client {
	s.t.Helper()
	conn, err := net.Dial("unix", s.Socket)
	if err != nil {
		s.t.Fatal(err)
	}
	return NewClient(s.t, conn)
}
