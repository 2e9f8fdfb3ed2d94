// Package redistest has what tests need that compare with Redis: a real redis-server, and a client that speaks to it, and to Larder, byte by byte.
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

// Patience bounds waits for what must happen; no test passes by waiting so long.
const Patience = 90 * time.Second

// Server is a redis-server that ends with its test. Tests are written for version 7.0.
type Server struct {
	Socket string // the path of the Unix socket on which it listens
	t      testing.TB
}

// Start starts a redis-server that keeps nothing and listens on a Unix socket alone, unless the directives, written as on its command line,
// say otherwise. Without a redis-server the test is skipped; under CI=true it fails.
func Start(t testing.TB, directives ...string) *Server {
	t.Helper()
	return startProgram(t, spawn.Program(t, "redis-server"), directives)
}

func startProgram(t testing.TB, program string, directives []string) *Server {
	t.Helper()
	folder, err := os.MkdirTemp("", "redis") // the path of a socket must be short, and those of test folders need not be
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(folder) }) // left over at worst
	socket := filepath.Join(folder, "s")
	return launch(t, program, socket, append([]string{"--port", "0", "--unixsocket", socket, "--save", "", "--dir", folder}, directives...))
}

// StartAs starts a redis-server with exactly these arguments, which have it listen on the socket.
func StartAs(t testing.TB, socket string, args ...string) *Server {
	t.Helper()
	return launch(t, spawn.Program(t, "redis-server"), socket, args)
}

func launch(t testing.TB, program, socket string, args []string) *Server {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C") // SORT's order of texts
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // killed, or reported by the loop below
		close(ended)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended by itself
		<-ended
	})
	s := &Server{socket, t}
	for deadline := time.Now().Add(Patience); !s.answers(); {
		select {
		case <-ended:
			t.Fatalf("redis-server ended at once: %s", said.String())
		case <-time.After(5 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			t.Fatal("redis-server does not answer")
		}
	}
	return s
}

// answers tells whether the server takes commands, if only after a password.
func (s *Server) answers() bool {
	err := Ping("unix", s.Socket)
	return err == nil || strings.Contains(err.Error(), "-NOAUTH ")
}

// Ping tells why a server does not answer PING as it should.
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
	var answer bytes.Buffer
	if err := ReadReply(bufio.NewReader(conn), &answer); err != nil {
		return err
	}
	if answer.String() != "+PONG\r\n" {
		return fmt.Errorf("answered %q", answer.String())
	}
	return nil
}

// Dial is a client of the server.
func (s *Server) Dial() *Client {
	s.t.Helper()
	conn, err := net.Dial("unix", s.Socket)
	if err != nil {
		s.t.Fatal(err)
	}
	return NewClient(s.t, conn)
}
