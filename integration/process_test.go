package integration

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/spawn"
	"github.com/larder-db/larder/lock"
)

// patience is the timeout of every wait for a process. It is long because test machines can be slow; no test draws conclusions from a
// duration.
const patience = 60 * time.Second

// process is a program that a test has started.
type process struct {
	cmd    *exec.Cmd
	output output
	ended  chan struct{}
	err    error // the result of Wait, valid once ended is closed
}

// output records a process's output, up to a limit.
type output struct {
	mu struct {
		sync.Mutex
		text bytes.Buffer
	}
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.text.Len() < 4<<20 {
		o.mu.text.Write(b)
	}
	return len(b), nil
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.text.String()
}

// startProcess starts a command, and kills it when the test ends.
func startProcess(t testing.TB, cmd *exec.Cmd) *process {
	t.Helper()
	return startWithin(t, cmd, nil)
}

// startWithin is like startProcess, but wraps the start in around. See spawn.StartWithin.
func startWithin(t testing.TB, cmd *exec.Cmd, around func(start func() error) error) *process {
	t.Helper()
	p := &process{cmd: cmd, ended: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = &p.output, &p.output
	if err := spawn.StartWithin(cmd, around); err != nil {
		t.Fatal(err)
	}
	go func() {
		p.err = cmd.Wait()
		close(p.ended)
	}()
	t.Cleanup(func() {
		if t.Failed() {
			p.dumpOutput(t)
		}
		p.kill()
		if cmd.ProcessState.ExitCode() == lock.ExitStatus { // checked here, because the test may expect the server to exit
			t.Errorf("%s violated the lock order:\n%s", cmd, p.output.String())
		}
	})
	return p
}

// dumpOutput logs the process's output. If the process is still running, it also saves its goroutine stacks as a test artifact.
func (p *process) dumpOutput(t testing.TB) {
	out := p.output.String()
	if err := p.cmd.Process.Signal(syscall.SIGQUIT); err == nil {
		select {
		case <-p.ended:
		case <-time.After(patience / 10): // the process may be stopped
		}
	}
	t.Logf("output of %s:\n%s", p.cmd, out)
	if traces := strings.TrimPrefix(p.output.String(), out); strings.Contains(traces, "goroutine ") {
		file := filepath.Join(t.ArtifactDir(), fmt.Sprint(p.cmd.Process.Pid, ".txt"))
		if err := os.WriteFile(file, []byte(traces), 0o644); err != nil {
			t.Log(err)
		}
		t.Logf("the goroutine stacks are in %s", file)
	}
}

// awaitLog waits until the running process has logged words. Its output goes through a pipe, and can lag behind its replies.
func (p *process) awaitLog(t *testing.T, words string) {
	t.Helper()
	p.awaitSaid(t, words, func() { time.Sleep(time.Millisecond) })
}

// kill sends SIGKILL to the process, and waits for it to exit.
func (p *process) kill() {
	_ = p.cmd.Process.Kill() // the process may already have exited
	<-p.ended
}

// wait returns the process's exit error. It fails the test on a timeout.
func (p *process) wait(t testing.TB) error {
	t.Helper()
	select {
	case <-p.ended:
		return p.err
	case <-time.After(patience):
		t.Fatalf("%s did not exit; its output:\n%s", p.cmd, p.output.String())
		return nil
	}
}

// server is a Larder or Redis server that listens on its own port.
type server struct {
	*process
	t       testing.TB
	program string
	args    func(port int) []string
	port    int
	dir     string
	around  func(start func() error) error // wraps each start (see spawn.StartWithin); may be nil
	env     []string                       // if nil, the test's environment is inherited
}

// failover is a pseudo-directive that selects the production election timeout, for tests that kill leaders. Without it, leaders survive
// when a busy machine stalls them for seconds.
const failover = "--failover"

func (s *server) addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)) }

// startLarder starts a server in a new data directory, with the given command-line directives. By default it has no save points and no
// explicit memory limit.
func startLarder(t testing.TB, directives ...string) *server {
	t.Helper()
	return startLarderIn(t, t.TempDir(), directives...)
}

// startLarderIn is like startLarder, but uses the given data directory.
func startLarderIn(t testing.TB, dir string, directives ...string) *server {
	t.Helper()
	s := newLarder(t, dir, directives...)
	s.start()
	return s
}

// newLarder configures a server without starting it.
func newLarder(t testing.TB, dir string, directives ...string) *server {
	t.Helper()
	env := nodes.StableLeaderEnv()
	if i := slices.Index(directives, failover); i >= 0 {
		directives, env = slices.Delete(slices.Clone(directives), i, i+1), nil
	}
	return &server{t: t, program: larderProgram, dir: dir, env: env, args: func(port int) []string {
		return append([]string{"server", "--port", strconv.Itoa(port), "--bind", "127.0.0.1", "--dir", dir,
			"--save", "", "--enable-debug-command", "yes", "--log-segment-size", "1mb"}, directives...)
	}}
}

// startRedis starts a redis-server without persistence.
func startRedis(t testing.TB, directives ...string) *server {
	t.Helper()
	dir := t.TempDir()
	s := &server{t: t, program: spawn.Program(t, "redis-server"), dir: dir, args: func(port int) []string {
		return append([]string{"--port", strconv.Itoa(port), "--bind", "127.0.0.1", "--dir", dir,
			"--save", "", "--appendonly", "no", "--enable-debug-command", "yes"}, directives...)
	}}
	s.start()
	return s
}

// start starts the server, and waits until it answers. Another process may take a free port first, so the first start tries several. A
// restart keeps its port.
func (s *server) start() {
	s.t.Helper()
	var err error
	for range 4 {
		port := s.port
		if port == 0 {
			port = freePort(s.t)
		}
		s.process = startWithin(s.t, s.commandOn(port), s.around)
		if err = s.await(port); err == nil {
			s.port = port
			return
		}
		s.kill()
		if out := s.output.String(); s.port != 0 || !strings.Contains(strings.ToLower(out), "address already in use") {
			break
		}
	}
	s.t.Fatalf("%s did not start: %v; its output:\n%s", s.program, err, s.output.String())
}

// command returns the server's command line, with its current port.
func (s *server) command() *exec.Cmd { return s.commandOn(s.port) }

func (s *server) commandOn(port int) *exec.Cmd {
	cmd := exec.Command(s.program, s.args(port)...)
	if cmd.Env = s.env; strings.Contains(s.program, "/released/") {
		cmd.Env = nodes.ForEarlierRelease(s.env)
	}
	return cmd
}

// refused starts the server, which must refuse to start, and returns its output.
func (s *server) refused() string {
	s.t.Helper()
	port := freePort(s.t)
	s.process = startProcess(s.t, s.commandOn(port))
	if err := s.await(port); err == nil {
		s.kill()
		s.t.Fatalf("the server started, but should have refused; its output:\n%s", s.output.String())
	}
	if err := s.wait(s.t); err == nil {
		s.t.Errorf("the server exited with code 0, want a failure; its output:\n%s", s.output.String())
	}
	out := s.output.String()
	if strings.Contains(out, "goroutine ") || strings.Contains(out, "panic:") {
		s.t.Errorf("the server exited with a stack trace instead of an error:\n%s", out)
	}
	return out
}

// await waits until the server answers PING on the port, or has exited.
func (s *server) await(port int) error {
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	deadline := time.Now().Add(patience)
	for {
		err := redistest.Ping("tcp", addr)
		if err == nil {
			return nil
		}
		select {
		case <-s.ended:
			return errors.New("the process exited")
		case <-time.After(2 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			return err
		}
	}
}

// restart starts a stopped server again, with the same port and data directory.
func (s *server) restart() {
	s.t.Helper()
	before := time.Now()
	s.start()
	s.t.Logf("restarted in %v", time.Since(before).Round(time.Millisecond))
}

// terminate sends SIGTERM, after which the server must exit with code 0.
func (s *server) terminate() {
	s.t.Helper()
	if err := s.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		s.t.Fatal(err)
	}
	if err := s.wait(s.t); err != nil {
		s.t.Fatalf("exit after SIGTERM: %v; the server's output:\n%s", err, s.output.String())
	}
}

func freePort(t testing.TB) int {
	t.Helper()
	port, err := nodes.FreePort("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	return port
}
