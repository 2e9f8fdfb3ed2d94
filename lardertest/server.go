package lardertest

import (
	"testing"
	"time"
)

// Server is a single server.
type Server struct{ cluster *Cluster }

// Start starts a server, and closes it when the test ends. It returns when the server accepts commands.
func Start(t testing.TB, directives ...string) *Server {
	t.Helper()
	return &Server{StartCluster(t, 1, directives...)}
}

// New is Start for TestMain, examples and development servers. The caller must call Close.
func New(directives ...string) (*Server, error) {
	c, err := NewCluster(1, directives...)
	if err != nil {
		return nil, err
	}
	return &Server{c}, nil
}

// Addr returns the server's address, as host:port. It stays the same across restarts.
func (s *Server) Addr() string { return s.cluster.Addr() }

// URL returns the server's address as a redis:// URL, with the password of a requirepass directive.
func (s *Server) URL() string { return s.cluster.URL() }

// Do runs a command, and returns its reply as nil, a string, an int64 or a []any. An error reply fails the test.
//
// Arguments are strings, byte slices, numbers or booleans. All calls share one connection until a restart, so SELECT and
// MULTI affect the following ones.
func (s *Server) Do(args ...any) any {
	s.cluster.t.Helper()
	return s.cluster.Do(args...)
}

// Advance moves the server's clock forward; see [Cluster.Advance].
func (s *Server) Advance(d time.Duration) {
	s.cluster.t.Helper()
	s.cluster.Advance(d)
}

// Kill crashes the server; see [Node.Kill].
func (s *Server) Kill() {
	s.cluster.t.Helper()
	s.cluster.nodes[0].Kill()
}

// Restart kills the server if it is running, and starts it again with the same address and data.
func (s *Server) Restart() {
	s.cluster.t.Helper()
	s.cluster.nodes[0].Restart()
}

// Close stops the server and deletes its data; see [Cluster.Close].
func (s *Server) Close() error { return s.cluster.Close() }
