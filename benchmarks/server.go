package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// server is a server process under test.
type server struct {
	name   string
	port   int
	dir    string
	args   []string
	cgroup *controlGroup // may be nil
	zone   *zone         // may be nil
	cmd    *exec.Cmd
	output outputBuffer
	exited chan struct{}
}

// outputBuffer keeps the start of a server's output, for error messages.
type outputBuffer struct {
	mu struct {
		sync.Mutex
		text bytes.Buffer
	}
}

func (s *outputBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.text.Len() < 1<<16 {
		s.mu.text.Write(b)
	}
	return len(b), nil
}

func (s *outputBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.text.String()
}

// startLarder starts Larder on an empty directory.
func (b *bench) startLarder(directives ...string) (*server, error) {
	return b.start("larder", append([]string{b.larder, "server"}, directives...))
}

// startRedis starts redis-server on an empty directory, with AOF enabled and RDB snapshots disabled.
func (b *bench) startRedis(directives ...string) (*server, error) {
	return b.start("redis-server", append([]string{b.redis, "--appendonly", "yes", "--save", ""}, directives...))
}

func (b *bench) start(name string, args []string) (*server, error) {
	s, err := b.prepare(name, args)
	if err != nil {
		return nil, err
	}
	if err := s.launch(); err != nil {
		return nil, err
	}
	return s, s.await(b.ctx, "PING\r\n", "+PONG")
}

// prepare creates a directory and picks a port for a server, but does not launch it.
func (b *bench) prepare(name string, args []string) (*server, error) {
	dir, err := os.MkdirTemp(b.dir, name+"-")
	if err != nil {
		return nil, err
	}
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	s := &server{name: name, dir: dir, port: port, cgroup: b.cgroup}
	s.args = append(args, "--port", strconv.Itoa(port), "--bind", "127.0.0.1", "--dir", dir, "--loglevel", "warning")
	return s, nil
}

// launch starts the process.
func (s *server) launch() error {
	args := s.cgroup.wrap(s.args)
	s.cmd = exec.Command(args[0], args[1:]...)
	s.cmd.Stdout, s.cmd.Stderr = &s.output, &s.output
	killOnParentExit(s.cmd)
	if err := s.zone.within(s.cmd.Start); err != nil {
		return err
	}
	exited := make(chan struct{})
	s.exited = exited
	go func() {
		_ = s.cmd.Wait() // an unexpected exit shows up as a connection error
		close(exited)
	}()
	return nil
}

// await repeats a request until the reply starts with wantPrefix.
func (s *server) await(ctx context.Context, request, wantPrefix string) error {
	deadline := time.Now().Add(2 * time.Minute)
	for {
		err := s.probe(request, wantPrefix)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.exited:
			return fmt.Errorf("%s exited: %s", s.name, s.output.String())
		case <-time.After(time.Millisecond):
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s does not respond: %w", s.name, err)
		}
	}
}

// probe sends a request on a new connection, and checks that the reply starts with wantPrefix.
func (s *server) probe(request, wantPrefix string) error {
	conn, err := s.zone.dial(s.addr(), time.Second)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte(request)); err != nil {
		return err
	}
	reply := make([]byte, 256)
	n, err := conn.Read(reply)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(string(reply[:n]), wantPrefix) {
		return errors.New("unexpected reply " + strconv.Quote(string(reply[:n])))
	}
	return nil
}

// kill sends SIGKILL and waits for the process to exit.
func (s *server) kill() {
	if s == nil {
		return
	}
	_ = s.cmd.Process.Kill() // it may have exited already
	<-s.exited
}

// destroy kills the server and removes its data.
func (s *server) destroy() {
	if s == nil {
		return
	}
	s.kill()
	_ = os.RemoveAll(s.dir) // the parent is removed at the end in any case
}

func (s *server) addr() string { return net.JoinHostPort(s.zone.ip(), strconv.Itoa(s.port)) }

func freePort() (int, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr).Port, nil
}

// resident returns the process's resident size in bytes.
func (s *server) resident() (int64, error) {
	fields, err := s.proc("status", "VmRSS")
	if err != nil {
		return 0, err
	}
	kib, err := strconv.ParseInt(fields, 10, 64)
	return kib << 10, err
}

// diskRead returns the bytes that the process has read from the disk.
func (s *server) diskRead() (int64, error) {
	field, err := s.proc("io", "read_bytes")
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(field, 10, 64)
}

func (s *server) proc(file, name string) (string, error) {
	return procField(s.cmd.Process.Pid, file, name)
}

// procField returns the first word of a "name: value" line of a file in /proc/pid.
func procField(pid int, file, name string) (string, error) {
	b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), file))
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(b)) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.Fields(value)[0], nil
		}
	}
	return "", fmt.Errorf("no %s in /proc/…/%s", name, file)
}

// cpuTime returns the CPU time of the process and of its finished children, such as those that rewrite the log of Redis.
func (s *server) cpuTime() (time.Duration, error) {
	b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(s.cmd.Process.Pid), "stat"))
	if err != nil {
		return 0, err
	}
	// The name in parentheses may contain spaces. cutime and cstime are fields 16 and 17.
	fields := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	var ticks int64
	for _, f := range fields[13:15] {
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return 0, err
		}
		ticks += n
	}
	own, err := processCPUTime(s.cmd.Process.Pid)
	return own + time.Duration(ticks)*10*time.Millisecond, err // USER_HZ is 100 on every Linux that Go runs on
}

const (
	idlePollInterval = 20 * time.Millisecond
	maxIdleWait      = 3 * time.Second
)

// awaitIdle waits until the servers use almost no CPU, or until maxIdleWait has passed.
func awaitIdle(servers ...*server) error {
	for deadline := time.Now().Add(maxIdleWait); time.Now().Before(deadline); {
		before, err := totalCPUTime(servers)
		if err != nil {
			return err
		}
		time.Sleep(idlePollInterval)
		after, err := totalCPUTime(servers)
		if err != nil {
			return err
		}
		if after-before <= idlePollInterval/4 {
			break
		}
	}
	return nil
}

// awaitAllIdle waits up to a minute for the servers to finish their background work, judged by their CPU use.
func (b *bench) awaitAllIdle(servers ...*server) error {
	return b.awaitAllIdleFor(time.Minute, servers...)
}

// awaitAllIdleFor is like awaitAllIdle with the given timeout, whose expiry is not an error.
func (b *bench) awaitAllIdleFor(timeout time.Duration, servers ...*server) error {
	deadline := time.Now().Add(timeout)
	for quiet := 0; quiet < 3 && time.Now().Before(deadline); {
		before, err := totalCPUTime(servers)
		if err != nil {
			return err
		}
		select {
		case <-b.ctx.Done():
			return b.ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
		after, err := totalCPUTime(servers)
		if err != nil {
			return err
		}
		// An idle member of a cluster still sends heartbeats, so the limit grows with the number of servers.
		if quiet++; after-before > time.Duration(max(len(servers), 2))*10*time.Millisecond {
			quiet = 0
		}
	}
	return nil
}

func totalCPUTime(servers []*server) (total time.Duration, err error) {
	for _, s := range servers {
		t, err := s.cpuTime()
		if err != nil {
			return 0, err
		}
		total += t
	}
	return total, nil
}

// info returns an integer field of INFO.
func (s *server) info(name string) (int, error) {
	text, err := s.query("INFO")
	if err != nil {
		return 0, err
	}
	for l := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(l), name+":"); ok {
			return strconv.Atoi(value)
		}
	}
	return 0, fmt.Errorf("%s: INFO has no %s", s.name, name)
}

// keys returns the result of DBSIZE.
func (s *server) keys() (int, error) {
	text, err := s.query("DBSIZE")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(text, ":")))
}

// query returns the raw reply to a command without arguments.
func (s *server) query(command string) (string, error) {
	conn, err := net.Dial("tcp", s.addr())
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if _, err := conn.Write(appendCommand(nil, []byte(command))); err != nil {
		return "", err
	}
	reply, err := readReply(bufio.NewReader(conn), nil)
	return string(reply), err
}

// infoCounters returns the numeric fields of INFO.
func (b *bench) infoCounters(s *server) (map[string]float64, error) {
	conns, err := b.connect(s, 1)
	defer conns.close()
	if err != nil {
		return nil, err
	}
	info, err := conns.list[0].info("everything")
	counters := map[string]float64{}
	for line := range strings.Lines(info) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), ":")
		if n, err := strconv.ParseFloat(text, 64); err == nil {
			counters[name] = n
		}
	}
	return counters, err
}

// threadDirs returns the directories of the server's threads in /proc.
func (s *server) threadDirs() []string {
	dirs, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", s.cmd.Process.Pid)) // the pattern is valid
	return dirs
}

// schedulerCounts returns the CPU time and the context switches of the server's threads.
func (s *server) schedulerCounts() (cpuMicros, switches float64, err error) {
	for _, dir := range s.threadDirs() {
		text, err := os.ReadFile(dir + "/schedstat")
		if err != nil {
			return 0, 0, err
		}
		var runNanos, waitNanos, slices float64
		if _, err := fmt.Sscan(string(text), &runNanos, &waitNanos, &slices); err != nil {
			return 0, 0, fmt.Errorf("%s/schedstat: %w", dir, err)
		}
		cpuMicros, switches = cpuMicros+runNanos/1000, switches+slices
	}
	return cpuMicros, switches, nil
}
