// Package postgres runs PostgreSQL servers on loopback, for tests and benchmarks.
//
// It uses the programs in the directory LARDER_POSTGRES_BIN if that exists, and otherwise Debian's newest version, or
// the one in PATH. PostgreSQL refuses to run as root, so root starts it as the user nobody.
package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/larder-db/larder/internal/test/spawn"
)

const (
	timeout  = 2 * time.Minute
	nobodyID = 65534
)

// ErrNotInstalled is returned if PostgreSQL's server programs are missing.
var ErrNotInstalled = errors.New("PostgreSQL is not installed: make tools installs it")

// Server is a PostgreSQL cluster with wal_level logical, whose superuser postgres needs no password.
type Server struct {
	Dir  string // the data directory
	Port int

	bin    string
	root   string // holds Dir and the log
	cmd    *exec.Cmd
	exited chan struct{}
}

// findPrograms returns the directory of initdb and postgres.
func findPrograms() (string, error) {
	candidates, _ := filepath.Glob("/usr/lib/postgresql/[1-9][0-9]/bin/initdb") // the pattern is valid
	if dir := os.Getenv("LARDER_POSTGRES_BIN"); dir != "" {
		candidates = append(candidates, filepath.Join(dir, "initdb"))
	}
	candidates = append([]string{"initdb"}, candidates...)
	for i := len(candidates) - 1; i >= 0; i-- {
		if path, err := exec.LookPath(candidates[i]); err == nil && unprivileged(path, "--version").Run() == nil {
			return filepath.Dir(path), nil
		}
	}
	return "", ErrNotInstalled
}

// unprivileged returns a command that does not run as root.
func unprivileged(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = "/", []string{"LC_ALL=C", "PATH=" + os.Getenv("PATH")}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobodyID, Gid: nobodyID}}
	}
	return cmd
}

// Start creates a cluster in a new temporary directory, and starts it. settings are lines of postgresql.conf.
func Start(settings ...string) (*Server, error) {
	settings = append([]string{"wal_level = logical", "max_wal_senders = 40", "max_replication_slots = 40", "max_connections = 200"}, settings...)
	return create(settings, "initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8")
}

// StartReplica starts a streaming replica of s, whose application_name is "replica".
func (s *Server) StartReplica(settings ...string) (*Server, error) {
	return create(settings, "pg_basebackup", "--no-sync", "--checkpoint=fast", "--write-recovery-conf", "--dbname="+s.URL("postgres", "postgres")+"&application_name=replica")
}

// create runs a program that initializes a data directory, and starts a server on it.
func create(settings []string, program string, args ...string) (_ *Server, err error) {
	s := &Server{}
	if s.bin, err = findPrograms(); err != nil {
		return nil, err
	}
	if s.root, err = os.MkdirTemp("", "larder-postgres-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	s.Dir = filepath.Join(s.root, "data")
	if err := Own(s.root); err != nil {
		return nil, err
	}
	if out, err := unprivileged(filepath.Join(s.bin, program), append(args, "--pgdata="+s.Dir)...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	conf := filepath.Join(s.Dir, "postgresql.conf")
	text, err := os.ReadFile(conf)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(conf, fmt.Appendf(text, "\n%s\n", strings.Join(settings, "\n")), 0o600); err != nil {
		return nil, err
	}
	for range 3 { // another process may take a free port first
		if s.Port, err = freePort(); err == nil {
			err = s.Launch()
		}
		if err == nil {
			return s, nil
		}
	}
	return nil, err
}

// Own gives a file to the user that servers run as.
func Own(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Chown(path, nobodyID, nobodyID)
}

func freePort() (int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	address, _ := l.Addr().(*net.TCPAddr)
	return address.Port, l.Close()
}

// URL returns the connection string for a user and a database. It ends in a query string.
func (s *Server) URL(user, database string) string {
	return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", user, s.Port, database)
}

// Launch starts a server that is not running, and waits until it accepts connections.
func (s *Server) Launch() error {
	log, err := os.OpenFile(filepath.Join(s.root, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := unprivileged(filepath.Join(s.bin, "postgres"), "-D", s.Dir, "-h", "127.0.0.1", "-p", strconv.Itoa(s.Port), "-k", "")
	cmd.Stdout, cmd.Stderr = log, log
	if err := spawn.Start(cmd); err != nil {
		return err
	}
	exited := make(chan struct{})
	s.cmd, s.exited = cmd, exited
	go func() {
		_ = cmd.Wait() // the log has the cause
		close(exited)
	}()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for {
		conn, err := pgx.Connect(ctx, s.URL("postgres", "postgres"))
		if err == nil {
			return conn.Close(ctx)
		}
		select {
		case <-time.After(20 * time.Millisecond):
			continue
		case <-exited:
		case <-ctx.Done():
			s.Crash()
		}
		return fmt.Errorf("PostgreSQL did not start: %w\n%s", err, s.Log())
	}
}

// Log returns the server's output.
func (s *Server) Log() string {
	text, _ := os.ReadFile(filepath.Join(s.root, "log")) // only for diagnostics
	return string(text)
}

// Crash ends the server without a checkpoint, so that the next Launch recovers from the WAL.
func (s *Server) Crash() { s.end(syscall.SIGQUIT) }

// Stop ends the server with a fast shutdown, which waits for its replication connections.
func (s *Server) Stop() { s.end(syscall.SIGINT) }

func (s *Server) end(signal syscall.Signal) {
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Signal(signal) // it may have exited
	select {
	case <-s.exited:
	case <-time.After(timeout):
		_ = s.cmd.Process.Kill()
		<-s.exited
	}
	s.cmd = nil
}

// Close ends the server and deletes its files.
func (s *Server) Close() {
	s.Crash()
	_ = os.RemoveAll(s.root)
}
