package nodes

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/spawn"
)

// ClusterSecret is the secret of every test cluster.
const ClusterSecret = "only-for-tests"

// stableElectionTimeout lets a leader keep its role when a busy machine stalls it for seconds. Replacing a crashed leader then takes 5
// to 10 s.
const stableElectionTimeout = 5 * time.Second

// pollInterval is how often a starting process is checked.
const pollInterval = 2 * time.Millisecond

// Server is a Larder or Redis server that a test starts, stops and restarts. Changes to its fields apply to the next start. It is not
// safe for concurrent use.
type Server struct {
	*Process // the latest run, or nil

	Program    string
	Dir        string   // the data directory
	Directives []string // command-line arguments, which override those that the other fields cause
	Failover   bool     // use the default election timeout instead of stableElectionTimeout

	// A port that is 0 is chosen at the next start, and kept for later ones. Only members get a cluster port and an admin port.
	Host                         string
	Port, ClusterPort, AdminPort int

	Wrapper []string                       // a command that executes its remaining arguments, such as setpriv
	Within  func(start func() error) error // see spawn.StartWithin
	Env     []string                       // added to the test's environment
	LogPath string                         // receives the output of all runs

	StartTimeout time.Duration

	t        testing.TB
	isRedis  bool
	isMember bool
	seed     *Server
	runs     []*Process
}

// NewServer configures a Larder server on the loopback interface, without starting it. Its process is killed when the test ends.
func NewServer(t testing.TB, program, dir string, directives ...string) *Server {
	s := &Server{t: t, Program: program, Dir: dir, Directives: slices.Clone(directives), Host: "127.0.0.1",
		LogPath: filepath.Join(t.TempDir(), "server.log"), StartTimeout: Timeout}
	t.Cleanup(func() { cleanUp(t, s.runs) })
	return s
}

// WithTestDefaults prepends the directives that most tests need: no save points, and log segments that fill quickly.
func WithTestDefaults(directives ...string) []string {
	return append([]string{"--save", "", "--log-segment-size", "1mb"}, directives...)
}

// StartRedis starts a redis-server without persistence.
func StartRedis(t testing.TB, directives ...string) *Server {
	t.Helper()
	return StartRedisProgram(t, spawn.Program(t, "redis-server"), directives...)
}

// StartRedisProgram is StartRedis for another program with the same options, such as Valkey.
func StartRedisProgram(t testing.TB, program string, directives ...string) *Server {
	t.Helper()
	s := NewServer(t, program, t.TempDir(), append([]string{"--save", "", "--appendonly", "no"}, directives...)...)
	s.isRedis = true
	s.Start()
	return s
}

// JoinVia makes the server a cluster member. On an empty directory it joins the cluster of seed, or bootstraps one if seed is nil.
func (s *Server) JoinVia(seed *Server) { s.isMember, s.seed = true, seed }

// FormCluster starts the servers in order: the first bootstraps a cluster, and the others join it. CLI.AwaitVoters waits until they
// have their replicas.
func FormCluster(servers []*Server) {
	var first *Server
	for _, s := range servers {
		s.t.Helper()
		s.JoinVia(first)
		s.Start()
		first = servers[0]
	}
}

// Addr returns the server's client address.
func (s *Server) Addr() string { return net.JoinHostPort(s.Host, strconv.Itoa(s.Port)) }

// choosePorts replaces the ports that are 0. A server that needs a new client port gets new ports for everything.
func (s *Server) choosePorts() {
	s.t.Helper()
	if s.Port == 0 {
		s.Port, s.ClusterPort, s.AdminPort = mustFreePort(s.t, s.Host), 0, 0
	}
	for _, port := range []*int{&s.ClusterPort, &s.AdminPort} {
		if s.isMember && *port == 0 {
			*port = mustFreePort(s.t, s.Host)
		}
	}
}

// Command chooses the missing ports, and returns the command that runs the server.
func (s *Server) Command() *exec.Cmd {
	s.t.Helper()
	s.choosePorts()
	args, env := append(slices.Clone(s.Wrapper), s.Program), append(os.Environ(), s.Env...)
	if !s.isRedis {
		args = append(args, "server")
	}
	args = append(args, "--port", strconv.Itoa(s.Port), "--bind", s.Host, "--dir", s.Dir, "--enable-debug-command", "yes")
	switch {
	case s.isRedis || s.Failover:
	case hasElectionTimeout(s.Program):
		args = append(args, "--election-timeout", strconv.FormatInt(stableElectionTimeout.Milliseconds(), 10))
	default:
		env = append(env, "LARDER_TEST_HEARTBEAT="+stableElectionTimeout.String())
	}
	if s.isMember {
		args = append(args, "--cluster-secret", ClusterSecret, "--cluster-port", strconv.Itoa(s.ClusterPort), "--admin-port", strconv.Itoa(s.AdminPort))
	}
	if s.seed != nil {
		args = append(args, "--cluster-join", s.seed.Addr())
	}
	cmd := exec.Command(args[0], append(args[1:], s.Directives...)...)
	cmd.Env = env
	return cmd
}

var (
	versionChecks          sync.Map // a func() bool for each program
	versionWithoutTimeouts = regexp.MustCompile(`^larder 0\.[1-7]\.`)
)

// hasElectionTimeout reports whether a binary has the directive election-timeout, which releases up to 0.7.0 reject.
func hasElectionTimeout(program string) bool {
	check, _ := versionChecks.LoadOrStore(program, sync.OnceValue(func() bool {
		version, _ := Run(exec.Command(program, "version"), Timeout) // starting the server reports a broken binary
		return !versionWithoutTimeouts.MatchString(version)
	}))
	return check.(func() bool)()
}

// launch starts a process. Once the ports are chosen, it may be called on any goroutine.
func (s *Server) launch() error {
	p, err := startProcess(s.Command(), s.LogPath, s.Within)
	if err == nil {
		s.Process, s.runs = p, append(s.runs, p)
	}
	return err
}

// Launch starts the server, without waiting until it answers.
func (s *Server) Launch() {
	s.t.Helper()
	if err := s.launch(); err != nil {
		s.t.Fatal(err)
	}
}

// AwaitReady waits until the server answers PING. It returns an error if the process exits first, or after StartTimeout.
func (s *Server) AwaitReady() error {
	return awaitPing(s.Addr(), s.StartTimeout, func() error {
		if s.HasExited() {
			return fmt.Errorf("the process exited with %v", s.Cmd.ProcessState)
		}
		return nil
	})
}

// awaitPing waits until addr answers PING, or until exitError returns an error.
func awaitPing(addr string, timeout time.Duration, exitError func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(pollInterval) {
		err := redistest.Ping("tcp", addr)
		if err == nil {
			return nil
		}
		if exitErr := exitError(); exitErr != nil {
			return exitErr
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s does not answer within %v: %w", addr, timeout, err)
		}
	}
}

// maxStartAttempts is how many sets of ports Start tries.
const maxStartAttempts = 4

// Start starts or restarts the server, and waits until it answers. Another process may take a port that Start has just chosen, in
// which case it tries again with others.
func (s *Server) Start() {
	s.t.Helper()
	choosesPorts := s.Port == 0
	for attempt := 1; ; attempt++ {
		s.Launch()
		err := s.AwaitReady()
		if err == nil {
			return
		}
		if !choosesPorts || attempt == maxStartAttempts || !strings.Contains(strings.ToLower(s.Output()), "address already in use") {
			s.t.Fatalf("%s did not start: %v", s.Program, err)
		}
		s.Kill()
		s.Port = 0
	}
}

// Terminate sends SIGTERM, after which the server must exit with code 0.
func (s *Server) Terminate() {
	s.t.Helper()
	if s.HasExited() {
		s.t.Fatalf("the server exited with %v before SIGTERM", s.Cmd.ProcessState)
	}
	if err := s.stop(syscall.SIGTERM, Timeout); err != nil {
		s.t.Fatalf("the server did not shut down cleanly: %v", err)
	}
}

// WantRefusal starts the server, which must exit with an error before it answers any client. It returns the server's output.
func (s *Server) WantRefusal() string {
	s.t.Helper()
	s.Launch()
	if s.AwaitReady() == nil {
		s.t.Fatal("the server started, want it to refuse")
	}
	return s.wantErrorExit()
}

// WantFailure is like WantRefusal, but the server may answer clients before it exits.
func (s *Server) WantFailure() string {
	s.t.Helper()
	s.Launch()
	return s.wantErrorExit()
}

func (s *Server) wantErrorExit() string {
	s.t.Helper()
	if s.Wait(s.t) == nil {
		s.t.Error("the server exited with code 0, want a failure")
	}
	out := s.Output()
	if strings.Contains(out, "goroutine ") || strings.Contains(out, "panic:") {
		s.t.Errorf("the server exited with a stack trace, want an error:\n%s", out)
	}
	return out
}
