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

	"github.com/larder-db/larder/internal/test/redistest"
)

// TestPIDFileThatCannotBeWritten: the stock redis.conf names one in /var/run, which is root's.
func TestPIDFileThatCannotBeWritten(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--pidfile", "none/larder.pid")
	s.awaitLog(t, "cannot write the pid file")
}

// TestLogHasTheAddresses: programs such as Testcontainers wait for the first line, with a capital R, and people look for the console's address.
func TestLogHasTheAddresses(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir())
	rest, admin := s.args, 0
	s.args = func(port int) []string {
		admin = freePort(t)
		return append(rest(port), "--admin-port", strconv.Itoa(admin))
	}
	s.start()
	for _, want := range []string{`msg="Ready to accept connections"`, "* Ready to accept connections", s.addr(), "serving the web console", fmt.Sprintf("http://127.0.0.1:%d/", admin)} {
		eventually(t, "the log has "+want, func() bool { return strings.Contains(s.output.String(), want) })
	}
}

// TestHangUp: a terminal that closes ends nothing.
func TestHangUp(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	if err := s.cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	connect(t, s).want(t, "+PONG\r\n", "PING") // a signal that ends a process comes before all that it does later
	s.terminate()
}

// TestOutputNobodyReads: the server goes on when what reads its log has gone away.
func TestOutputNobodyReads(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--loglevel", "debug")
	s.port = freePort(t)
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = out.Close()
	cmd := exec.Command("sh", append([]string{"-c", `exec "$0" "$@" >&3 2>&3`, s.program}, s.args(s.port)...)...)
	cmd.ExtraFiles = []*os.File{in}
	s.process = startProcess(t, cmd)
	_ = in.Close()
	if err := s.await(s.port); err != nil {
		t.Fatal(err)
	}
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "a", "b")
	conn.save(t)
	s.terminate()
}

// TestLogFileIsRenamed: the next line goes to a new file, and so does what is said of a crash.
func TestLogFileIsRenamed(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--logfile", "server.log")
	file := filepath.Join(s.dir, "server.log")
	rename := func(to string) {
		t.Helper()
		if err := os.Rename(file, filepath.Join(s.dir, to)); err != nil {
			t.Fatal(err)
		}
	}
	rename("1.log")
	s.terminate()
	if text, err := os.ReadFile(file); err != nil || !strings.Contains(string(text), "stopped") {
		t.Errorf("%v: %s", err, text)
	}
	s.restart()
	rename("2.log")
	eventually(t, "there is a new file", func() bool { _, err := os.Stat(file); return err == nil })
	connect(t, s).want(t, "+OK\r\n", "DEBUG", "LOG", "here") // once a line is in it, so is what is said of a crash
	if err := s.cmd.Process.Signal(syscall.SIGQUIT); err != nil {
		t.Fatal(err)
	}
	_ = s.wait(t) // with the code of a crash
	if text, err := os.ReadFile(file); err != nil || !strings.Contains(string(text), "goroutine ") {
		t.Errorf("%v: %s", err, text)
	}
}

// TestPathsBeginAtDir: wherever the server is started.
func TestPathsBeginAtDir(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--logfile", "server.log", "--unixsocket", "larder.sock", "--pidfile", "larder.pid")
	for _, name := range []string{"server.log", "larder.sock", "larder.pid"} {
		if _, err := os.Stat(filepath.Join(s.dir, name)); err != nil {
			t.Error(err)
		}
	}
	if pid, err := os.ReadFile(filepath.Join(s.dir, "larder.pid")); string(pid) != fmt.Sprintln(s.cmd.Process.Pid) {
		t.Errorf("%s, %v", pid, err)
	}
	s.terminate()
	if _, err := os.Stat(filepath.Join(s.dir, "larder.pid")); !os.IsNotExist(err) {
		t.Error("the pid file is still there: ", err)
	}
}

// TestStopWhileItStarts: whoever stops a server does not know how far its start has come.
func TestStopWhileItStarts(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--pidfile", "larder.pid")
	s.port = freePort(t)
	s.process = startProcess(t, s.command())
	eventually(t, "it starts", func() bool { return strings.Contains(s.output.String(), "starting larder") })
	s.terminate()
	if _, err := os.Stat(filepath.Join(s.dir, "larder.pid")); !os.IsNotExist(err) {
		t.Error("the pid file is still there: ", err)
	}
}

// TestNoAddresses: bind "" opens the server to nobody but those who use its socket.
func TestNoAddresses(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--bind", "", "--unixsocket", "larder.sock")
	s.port = freePort(t)
	s.process = startProcess(t, s.command())
	eventually(t, "it listens", func() bool {
		conn, err := net.Dial("unix", filepath.Join(s.dir, "larder.sock"))
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
	if err := redistest.Ping("tcp", s.addr()); err == nil {
		t.Error("it listens on a port")
	}
	newLarder(t, t.TempDir(), "--bind", "").refused()
}

// TestSystemdIsTold: a unit of the type notify has to hear of a server, of each stage of its life.
func TestSystemdIsTold(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "notify")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	if err := manager.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	hear := func(what string) {
		t.Helper()
		b := make([]byte, 4096)
		for said := ""; !strings.Contains("\n"+said+"\n", "\n"+what+"\n"); {
			n, err := manager.Read(b)
			if err != nil {
				t.Fatalf("nothing of %s: %v", what, err)
			}
			said = string(b[:n])
		}
	}
	s := newLarder(t, t.TempDir(), "--supervised", "systemd", "--daemonize", "yes") // the latter has no effect
	s.port = freePort(t)
	cmd := s.command()
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+socket, "WATCHDOG_USEC=300000")
	s.process = startProcess(t, cmd)
	hear("EXTEND_TIMEOUT_USEC=30000000")
	hear("READY=1")
	if err := redistest.Ping("tcp", s.addr()); err != nil {
		t.Error("it is not ready: ", err)
	}
	if info := connect(t, s).do(t, "INFO", "server"); !strings.Contains(info, "\r\nprocess_supervised:systemd\r\n") {
		t.Errorf("INFO does not know of systemd: %s", info)
	}
	hear("WATCHDOG=1")
	hear("WATCHDOG=1")
	go func() { _ = s.cmd.Process.Signal(syscall.SIGTERM) }()
	hear("STOPPING=1")
	if err := s.wait(t); err != nil {
		t.Error(err)
	}
}

// TestDaemonize: the command returns when the server answers in the background, or says why there is none.
func TestDaemonize(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--daemonize", "yes", "--pidfile", "larder.pid")
	s.port = freePort(t)
	s.process = startProcess(t, s.command())
	if err := s.wait(t); err != nil {
		t.Fatalf("%v: %s", err, s.output.String())
	}
	text, err := os.ReadFile(filepath.Join(s.dir, "larder.pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 1 {
		t.Fatal(pid, err)
	}
	defer func() { _ = syscall.Kill(pid, syscall.SIGKILL) }()
	if err := redistest.Ping("tcp", s.addr()); err != nil {
		t.Error("it is not ready: ", err)
	}

	second := newLarder(t, s.dir, "--daemonize", "yes", "--pidfile", "larder.pid")
	second.port = freePort(t)
	second.process = startProcess(t, second.command())
	if err := second.wait(t); err == nil || !strings.Contains(second.output.String(), "before it was ready") {
		t.Errorf("%v: %s", err, second.output.String())
	}
	if now, err := os.ReadFile(filepath.Join(s.dir, "larder.pid")); err != nil || string(now) != string(text) {
		t.Errorf("the first server cannot be found any more: %q, %v", now, err)
	}
	conn := connect(t, s)
	conn.put("SHUTDOWN")
	if err := conn.send(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it ends", func() bool { _, err := os.Stat(filepath.Join(s.dir, "larder.pid")); return os.IsNotExist(err) })
}

// TestHugePages: the system is told to use none for the server, unless disable-thp is no.
func TestHugePages(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{"yes": "0", "no": "1"} {
		s := startLarder(t, "--disable-thp", value)
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid))
		if err != nil || !strings.Contains(string(status), "THP_enabled:") {
			t.Skip("the system does not tell")
		}
		if !strings.Contains(string(status), "THP_enabled:\t"+want+"\n") {
			t.Errorf("disable-thp %s: not %s in %s", value, want, status)
		}
	}
}

// TestWithoutEffect: who asks for something that Larder does not do reads so in the log, at the start and later.
func TestWithoutEffect(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--dynamic-hz", "no", "--busy-reply-threshold", "100")
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "CONFIG", "SET", "activedefrag", "yes", "hz", "20")
	for _, want := range []string{"command line: dynamic-hz: no effect", "command line: busy-reply-threshold: no effect", "CONFIG SET: activedefrag: no effect"} {
		eventually(t, want, func() bool { return strings.Contains(s.output.String(), want) })
	}
	if said := s.output.String(); strings.Contains(said, ": hz: ") {
		t.Errorf("hz has an effect: %s", said)
	}
}

// TestUnit: systemd finds nothing wrong in the unit.
func TestUnit(t *testing.T) {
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
	verify := startProcess(t, exec.Command(verifier, "verify", "--man=no", file))
	if err := verify.wait(t); err != nil || strings.Contains(verify.output.String(), "larder.service") {
		t.Errorf("%v: %s", err, verify.output.String())
	}
}
