package client

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"
)

// testTimeout limits every wait. No test draws conclusions from a duration.
const testTimeout = 90 * time.Second

// dataDir contains the servers' data directories, and shared holds the servers that most tests use.
var (
	dataDir  string
	shared   [2]*server // indexed like kinds
	sharedMu sync.Mutex
)

func TestMain(m *testing.M) {
	var err error
	if dataDir, err = os.MkdirTemp("", "larder-client-"); err != nil {
		panic(err)
	}
	code := m.Run()
	for _, s := range shared {
		if s != nil {
			s.kill()
		}
	}
	_ = os.RemoveAll(dataDir)
	os.Exit(code)
}

// larderProgram returns the server binary: LARDER_PROGRAM, or a lockorder build of the enclosing repository. The build is kept in a
// directory that Git ignores, so that the next run need not link it again.
var larderProgram = sync.OnceValues(func() (string, error) {
	if program := os.Getenv("LARDER_PROGRAM"); program != "" {
		return program, nil
	}
	program, err := filepath.Abs("../bin/lockorder/larder")
	if err != nil {
		return "", err
	}
	build := exec.Command("go", "build", "-tags", "lockorder", "-o", program, "./cmd/larder")
	build.Dir = ".."
	if output, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("larder does not build: %w\n%s", err, output)
	}
	return program, nil
})

// server is a process that a test can kill and restart on the same port.
type server struct {
	args   []string
	port   int
	cmd    *exec.Cmd
	output *bytes.Buffer
}

// url returns the server's URL with a long timeout. Otherwise a cache would fall back to its loader on a busy machine.
func (s *server) url() string { return s.within(testTimeout) }

// within returns the server's URL with the given timeout.
func (s *server) within(timeout time.Duration) string {
	return fmt.Sprintf("larder://127.0.0.1:%d?timeout=%v", s.port, timeout)
}

func newLarder(t testing.TB, directives ...string) *server {
	t.Helper()
	program, err := larderProgram()
	if err != nil {
		t.Fatal(err)
	}
	// The default admin port is port + 1000, which may be another server's.
	return newServer(t, append([]string{program, "server", "--save", "", "--admin-port", "-1"}, directives...)...)
}

func newRedis(t testing.TB) *server {
	t.Helper()
	program, err := exec.LookPath("redis-server")
	if err != nil && os.Getenv("CI") == "true" {
		t.Fatal(err)
	}
	if err != nil {
		t.Skip("redis-server is not installed")
	}
	return newServer(t, program, "--save", "", "--appendonly", "no")
}

func newServer(t testing.TB, args ...string) *server {
	t.Helper()
	dir, err := os.MkdirTemp(dataDir, "")
	if err != nil {
		t.Fatal(err)
	}
	s := &server{port: freePort(t), output: new(bytes.Buffer)}
	s.args = append(args, "--bind", "127.0.0.1", "--port", strconv.Itoa(s.port), "--dir", dir)
	s.start(t)
	return s
}

// kinds are the servers that the client has to work with.
var kinds = []struct {
	name  string
	start func(testing.TB) *server
}{{"larder", func(t testing.TB) *server { return newLarder(t) }}, {"redis", newRedis}}

// onEachServer runs the test on each kind of server. The servers are shared, so the test gets a unique key prefix.
func onEachServer(t *testing.T, test func(t *testing.T, s *server, prefix string)) {
	t.Helper()
	for i := range kinds {
		onSharedServer(t, i, test)
	}
}

// onLarder is like onEachServer, for features that only Larder has.
func onLarder(t *testing.T, test func(t *testing.T, s *server, prefix string)) {
	t.Helper()
	onSharedServer(t, 0, test)
}

func onSharedServer(t *testing.T, kind int, test func(t *testing.T, s *server, prefix string)) {
	t.Helper()
	t.Run(kinds[kind].name, func(t *testing.T) {
		t.Parallel()
		test(t, sharedServer(t, kind), t.Name()+":"+rand.Text()+":")
	})
}

func sharedServer(t testing.TB, kind int) *server {
	t.Helper()
	sharedMu.Lock()
	defer sharedMu.Unlock()
	if shared[kind] == nil {
		shared[kind] = kinds[kind].start(t)
	}
	return shared[kind]
}

// onDedicatedServers runs the test on a new server of each kind, which the test may kill.
func onDedicatedServers(t *testing.T, test func(t *testing.T, s *server)) {
	t.Helper()
	for _, kind := range kinds {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			s := kind.start(t)
			t.Cleanup(func() {
				if s.cmd != nil {
					s.kill()
				}
				if t.Failed() {
					t.Logf("the server's output:\n%s", s.output)
				}
			})
			test(t, s)
		})
	}
}

// usedPorts holds the ports that freePort has returned.
var usedPorts sync.Map

// freePort returns a free port, and never the same one twice, because an earlier port's server may be temporarily down. Ephemeral ports are
// higher. The tests under integration, which run concurrently, use none from 10000 to 12999.
func freePort(t testing.TB) int {
	t.Helper()
	for range 100 {
		port := 10_000 + mathrand.IntN(3_000)
		if _, used := usedPorts.LoadOrStore(port, true); used {
			continue
		}
		if listener, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port))); err == nil {
			_ = listener.Close()
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// start starts the server and waits until it answers.
func (s *server) start(t testing.TB) {
	t.Helper()
	s.cmd = exec.Command(s.args[0], s.args[1:]...)
	s.cmd.Stdout, s.cmd.Stderr = s.output, s.output
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.ask(t, "PING")
}

// kill sends SIGKILL to the server, and waits for it to exit.
func (s *server) kill() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	s.cmd = nil
}

// pause stops the server until SIGCONT, and waits until it has stopped. On a busy machine its threads may still answer for a while after the signal.
func (s *server) pause(t testing.TB) {
	t.Helper()
	if err := s.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(s.cmd.Process.Pid, &status, syscall.WUNTRACED, nil); err != nil || status.Exited() || status.Signaled() {
		t.Fatalf("the server has not stopped: status %#x, %v", status, err)
	}
}

func open(t testing.TB, url string) *DB {
	t.Helper()
	db, err := Open(url)
	if err != nil {
		t.Fatal(err)
	}
	return db
}

// connect returns a DB that is closed when the test ends.
func connect(t testing.TB, s *server) *DB {
	t.Helper()
	db := open(t, s.url())
	t.Cleanup(db.Close)
	if err := db.Ping(t.Context()); err != nil {
		t.Fatal(err)
	}
	return db
}

// ask sends a command over a separate connection, and returns the reply.
func (s *server) ask(t testing.TB, args ...string) any {
	t.Helper()
	db := open(t, s.url())
	defer db.Close()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	a, _ := db.link.retry(ctx, func(ctx context.Context) answer {
		return db.link.send(ctx, []command{{args: args, idempotent: true}})[0]
	})
	value, err := a.value, a.err
	if a.inline {
		list := make([]any, a.count)
		for i, item := range a.list[:a.count] {
			if list[i] = item.text; item.text == "" {
				list[i] = item.number
			}
		}
		value = list
	}
	if err != nil {
		t.Fatal(args, err)
	}
	return value
}

// eventually polls cond until it is true, and fails the test on a timeout.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(testTimeout); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// mustInvalidate retries Delete or Expire until it succeeds. Each call retries for only a few seconds, and a busy server may take longer.
func mustInvalidate(t testing.TB, invalidate func(ctx context.Context, id string) error, id string) {
	t.Helper()
	eventually(t, "the server accepts the invalidation", func() bool { return invalidate(t.Context(), id) == nil })
}

// equal returns a function that fails the test unless it gets want and no error.
func equal[T comparable](t testing.TB, want T) func(T, error) {
	t.Helper()
	return func(got T, err error) {
		t.Helper()
		if err != nil || got != want {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
}

// wantErrorIs fails the test unless errors.Is(err, want).
func wantErrorIs(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v; want %v", err, want)
	}
}
