package integration

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/redistest"
)

// An unwritable pid file is only a warning, because the stock redis.conf names one in /var/run, which belongs to root.
func TestUnwritablePIDFile(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--pidfile", "none/larder.pid")
	s.AwaitOutput(t, "cannot write the pid file")
}

// Tools such as Testcontainers wait for the ready line, with a capital R, and users look for the console's address.
func TestLogHasTheAddresses(t *testing.T) {
	t.Parallel()
	s := newMember(t, nil)
	s.Start()
	for _, want := range []string{`msg="Ready to accept connections"`, "* Ready to accept connections", s.Addr(), "serving the web console", fmt.Sprintf("http://127.0.0.1:%d/", s.AdminPort)} {
		eventually(t, "the log has "+want, func() bool { return strings.Contains(s.Output(), want) })
	}
}

// The server survives SIGHUP, for example from a closed terminal.
func TestSIGHUPDoesNotStopServer(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	s.Signal(t, syscall.SIGHUP)
	connect(t, s).want(t, "+PONG\r\n", "PING") // a fatal signal would take effect before this reply
	s.Terminate()
}

// The server keeps running after the reader of its output has gone away.
func TestClosedOutputPipe(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--loglevel", "debug")
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = out.Close()
	s.Wrapper = []string{"sh", "-c", `exec "$0" "$@" >&3 2>&3`}
	cmd := s.Command()
	cmd.ExtraFiles = []*os.File{in}
	s.Process = nodes.StartProcess(t, cmd)
	_ = in.Close()
	if err := s.AwaitReady(); err != nil {
		t.Fatal(err)
	}
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "a", "b")
	conn.save(t)
	s.Terminate()
}

// After the log file is renamed, new lines and crash reports go to a new file.
func TestLogFileIsRenamed(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--logfile", "server.log")
	file := filepath.Join(s.Dir, "server.log")
	rename := func(to string) {
		t.Helper()
		if err := os.Rename(file, filepath.Join(s.Dir, to)); err != nil {
			t.Fatal(err)
		}
	}
	rename("1.log")
	s.Terminate()
	if text, err := os.ReadFile(file); err != nil || !strings.Contains(string(text), "stopped") {
		t.Errorf("the new log file has no shutdown line (%v): %s", err, text)
	}
	s.Start()
	rename("2.log")
	eventually(t, "there is a new log file", func() bool { _, err := os.Stat(file); return err == nil })
	connect(t, s).want(t, "+OK\r\n", "DEBUG", "LOG", "here") // crash reports follow once a line has been written to the new file
	s.Signal(t, syscall.SIGQUIT)
	_ = s.Wait(t) // exits with a crash code
	if text, err := os.ReadFile(file); err != nil || !strings.Contains(string(text), "goroutine ") {
		t.Errorf("the new log file has no stack trace (%v): %s", err, text)
	}
}

// Relative paths are resolved against dir, not against the working directory.
func TestPathsAreRelativeToDir(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--logfile", "server.log", "--unixsocket", "larder.sock", "--pidfile", "larder.pid")
	for _, name := range []string{"server.log", "larder.sock", "larder.pid"} {
		if _, err := os.Stat(filepath.Join(s.Dir, name)); err != nil {
			t.Error(err)
		}
	}
	if pid, err := os.ReadFile(filepath.Join(s.Dir, "larder.pid")); string(pid) != fmt.Sprintln(s.Cmd.Process.Pid) {
		t.Errorf("the pid file contains %q (%v), want %d", pid, err, s.Cmd.Process.Pid)
	}
	s.Terminate()
	if _, err := os.Stat(filepath.Join(s.Dir, "larder.pid")); !os.IsNotExist(err) {
		t.Errorf("the pid file still exists after shutdown: %v", err)
	}
}

// SIGTERM causes a clean shutdown at any point of the startup.
func TestTerminateDuringStartup(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--pidfile", "larder.pid")
	s.Launch()
	eventually(t, "the startup has begun", func() bool { return strings.Contains(s.Output(), "starting larder") })
	s.Terminate()
	if _, err := os.Stat(filepath.Join(s.Dir, "larder.pid")); !os.IsNotExist(err) {
		t.Errorf("the pid file still exists after shutdown: %v", err)
	}
}

// With bind "", the server listens only on its Unix socket.
func TestEmptyBind(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--bind", "", "--unixsocket", "larder.sock")
	s.Launch()
	eventually(t, "the server listens on its socket", func() bool {
		conn, err := net.Dial("unix", filepath.Join(s.Dir, "larder.sock"))
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
	if err := redistest.Ping("tcp", s.Addr()); err == nil {
		t.Error("the server listens on a TCP port")
	}
	newLarder(t, t.TempDir(), "--bind", "").WantRefusal()
}

// A systemd unit of type notify is notified of each stage of the server's life cycle.
func TestSystemdNotifications(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "notify")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	if err := manager.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	awaitNotification := func(want string) {
		t.Helper()
		b := make([]byte, 4096)
		for message := ""; !strings.Contains("\n"+message+"\n", "\n"+want+"\n"); {
			n, err := manager.Read(b)
			if err != nil {
				t.Fatalf("waiting for %s: %v", want, err)
			}
			message = string(b[:n])
		}
	}
	s := newLarder(t, t.TempDir(), "--supervised", "systemd", "--daemonize", "yes") // daemonize has no effect under systemd
	s.Env = []string{"NOTIFY_SOCKET=" + socket, "WATCHDOG_USEC=300000"}
	s.Launch()
	awaitNotification("EXTEND_TIMEOUT_USEC=30000000")
	awaitNotification("READY=1")
	if err := redistest.Ping("tcp", s.Addr()); err != nil {
		t.Errorf("PING after READY=1: %v", err)
	}
	wantContains(t, connect(t, s).do(t, "INFO", "server"), "\r\nprocess_supervised:systemd\r\n")
	awaitNotification("WATCHDOG=1")
	awaitNotification("WATCHDOG=1")
	s.Signal(t, syscall.SIGTERM)
	awaitNotification("STOPPING=1")
	if err := s.Wait(t); err != nil {
		t.Error(err)
	}
}

// With daemonize, the command returns once the background server answers, or reports why it failed.
func TestDaemonize(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--daemonize", "yes", "--pidfile", "larder.pid")
	if out, err := nodes.Run(s.Command(), waitTimeout); err != nil { // also fails if the background server keeps the output open
		t.Fatalf("%v: %s", err, out)
	}
	text, err := os.ReadFile(filepath.Join(s.Dir, "larder.pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 1 {
		t.Fatalf("the pid file contains %d (%v), want a process ID", pid, err)
	}
	defer func() { _ = syscall.Kill(pid, syscall.SIGKILL) }()
	if err := redistest.Ping("tcp", s.Addr()); err != nil {
		t.Errorf("PING after the command returned: %v", err)
	}

	second := newLarder(t, s.Dir, "--daemonize", "yes", "--pidfile", "larder.pid")
	second.Launch()
	if err := second.Wait(t); err == nil || !strings.Contains(second.Output(), "before it was ready") {
		t.Errorf("a second server exited with %v, want a startup failure: %s", err, second.Output())
	}
	if now, err := os.ReadFile(filepath.Join(s.Dir, "larder.pid")); err != nil || string(now) != string(text) {
		t.Errorf("the pid file contains %q (%v), want the first server's %q", now, err, text)
	}
	conn := connect(t, s)
	conn.enqueue("SHUTDOWN")
	if err := conn.flush(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the server has shut down", func() bool { _, err := os.Stat(filepath.Join(s.Dir, "larder.pid")); return os.IsNotExist(err) })
}

// The server disables transparent huge pages, unless disable-thp is no.
func TestHugePages(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{"yes": "0", "no": "1"} {
		s := startLarder(t, "--disable-thp", value)
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Cmd.Process.Pid))
		if err != nil || !strings.Contains(string(status), "THP_enabled:") {
			t.Skip("the kernel does not report THP_enabled")
		}
		if !strings.Contains(string(status), "THP_enabled:\t"+want+"\n") {
			t.Errorf("disable-thp %s: want THP_enabled %s in %s", value, want, status)
		}
	}
}

// Directives that have no effect in Larder are logged, both at startup and on CONFIG SET.
func TestIgnoredDirectivesAreLogged(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--dynamic-hz", "no", "--busy-reply-threshold", "100")
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "CONFIG", "SET", "activedefrag", "yes", "hz", "20")
	for _, want := range []string{"command line: dynamic-hz: no effect", "command line: busy-reply-threshold: no effect", "CONFIG SET: activedefrag: no effect"} {
		eventually(t, want, func() bool { return strings.Contains(s.Output(), want) })
	}
	if out := s.Output(); strings.Contains(out, ": hz: ") {
		t.Errorf("hz is logged as ignored, although it has an effect: %s", out)
	}
}

// systemd-analyze finds no problems in the unit file.
func TestSystemdUnitIsValid(t *testing.T) {
	t.Parallel()
	verifier, err := exec.LookPath("systemd-analyze")
	if err != nil || runtime.GOOS != "linux" {
		t.Skip("no systemd-analyze in PATH")
	}
	unit, err := os.ReadFile(filepath.Join("..", "deploy", "larder.service"))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "larder.service")
	installed := strings.Replace(string(unit), "/usr/bin/larder", larderProgram, 1)
	if err := os.WriteFile(file, []byte(installed), 0o644); err != nil {
		t.Fatal(err)
	}
	verify := nodes.StartProcess(t, exec.Command(verifier, "verify", "--man=no", file))
	if err := verify.Wait(t); err != nil || strings.Contains(verify.Output(), "larder.service") {
		t.Errorf("%v: %s", err, verify.Output())
	}
}
