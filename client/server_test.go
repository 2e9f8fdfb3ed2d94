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

// patience bounds every wait. Nothing is concluded from how long something took.
const patience = 90 * time.Second

// data is a folder for the servers' data, and common the servers that most tests share.
var (
	data     string
	common   [2]*server // by their place in kinds
	starting sync.Mutex
)

func TestMain(m *testing.M) {
	var err error
	if data, err = os.MkdirTemp("", "larder-client-"); err != nil {
		panic(err)
	}
	code := m.Run()
	for _, s := range common {
		if s != nil {
			s.kill()
		}
	}
	_ = os.RemoveAll(data)
	os.Exit(code)
}

// larderProgram is the server: LARDER_PROGRAM, or one that is built out of the tree that this module lies in, in the build whose mutexes check
// their order. It stays in a folder that git ignores, so that the next run need not link it again.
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
	if said, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("larder does not build: %w\n%s", err, said)
	}
	return program, nil
})

// server is a process that a test can end and start again on the same port.
type server struct {
	args []string
	port int
	cmd  *exec.Cmd
	said *bytes.Buffer
}

// url is the server's address, for who gives it time: otherwise a cache would turn to its loader where the machine is busy.
func (s *server) url() string { return s.within(patience) }

// within is the server's address, for who waits for an answer for so long.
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
		t.Skip("there is no redis-server")
	}
	return newServer(t, program, "--save", "", "--appendonly", "no")
}

func newServer(t testing.TB, args ...string) *server {
	t.Helper()
	dir, err := os.MkdirTemp(data, "")
	if err != nil {
		t.Fatal(err)
	}
	s := &server{port: freePort(t), said: new(bytes.Buffer)}
	s.args = append(args, "--bind", "127.0.0.1", "--port", strconv.Itoa(s.port), "--dir", dir)
	s.start(t)
	return s
}

// kinds are the servers that the client has to work with.
var kinds = []struct {
	name  string
	start func(testing.TB) *server
}{{"larder", func(t testing.TB) *server { return newLarder(t) }}, {"redis", newRedis}}

// onEach runs the test on each kind of server, with a beginning for its keys, as other tests use the server too.
func onEach(t *testing.T, test func(t *testing.T, s *server, prefix string)) {
	t.Helper()
	for i := range kinds {
		onCommon(t, i, test)
	}
}

// onLarder is onEach for what other servers cannot do.
func onLarder(t *testing.T, test func(t *testing.T, s *server, prefix string)) {
	t.Helper()
	onCommon(t, 0, test)
}

func onCommon(t *testing.T, kind int, test func(t *testing.T, s *server, prefix string)) {
	t.Helper()
	t.Run(kinds[kind].name, func(t *testing.T) {
		t.Parallel()
		test(t, commonServer(t, kind), t.Name()+":"+rand.Text()+":")
	})
}

func commonServer(t testing.TB, kind int) *server {
	t.Helper()
	starting.Lock()
	defer starting.Unlock()
	if common[kind] == nil {
		common[kind] = kinds[kind].start(t)
	}
	return common[kind]
}

// onOwn runs the test on a server of each kind that it may end.
func onOwn(t *testing.T, test func(t *testing.T, s *server)) {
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
					t.Logf("the server said:\n%s", s.said)
				}
			})
			test(t, s)
		})
	}
}

// given are the ports that freePort has returned.
var given sync.Map

// freePort finds a port that nobody listens on, another one each time: whoever has the last one may be down just now. Connections that go out
// are given higher ones. The tests under integration, which run at the same time, use none from 10000 to 12999.
func freePort(t testing.TB) int {
	t.Helper()
	for range 100 {
		port := 10_000 + mathrand.IntN(3_000)
		if _, had := given.LoadOrStore(port, true); had {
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
	s.cmd.Stdout, s.cmd.Stderr = s.said, s.said
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.ask(t, "PING")
}

// kill ends the server as kill -9 does.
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

// connect returns a DB that is closed at the test's end.
func connect(t testing.TB, s *server) *DB {
	t.Helper()
	db := open(t, s.url())
	t.Cleanup(db.Close)
	if err := db.Ping(t.Context()); err != nil {
		t.Fatal(err)
	}
	return db
}

// ask sends a command as any other program might, and returns the answer.
func (s *server) ask(t testing.TB, args ...string) any {
	t.Helper()
	db := open(t, s.url())
	defer db.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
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

// eventually waits until something is so.
func eventually(t testing.TB, what string, so func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !so(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("it does not come about that ", what)
		}
	}
}

// invalidates has a cache delete a value, or let it end: each call tries for some seconds only, and a busy server may take longer.
func invalidates(t testing.TB, how func(ctx context.Context, id string) error, id string) {
	t.Helper()
	eventually(t, "the server takes the change", func() bool { return how(t.Context(), id) == nil })
}

// equal fails the test unless the value is as wanted, without an error.
func equal[T comparable](t testing.TB, want T) func(T, error) {
	t.Helper()
	return func(got T, err error) {
		t.Helper()
		if err != nil || got != want {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
}

// fails fails the test unless the error is the one that is wanted.
func fails(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v; want %v", err, want)
	}
}
