package lardertest

import (
	"crypto/tls"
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

// Host returns the host of [Server.Addr].
func (s *Server) Host() string { return s.cluster.Host() }

// Port returns the port of [Server.Addr], in decimal.
func (s *Server) Port() string { return s.cluster.Port() }

// URL returns the server's address and login as a URL; see [Cluster.URL].
func (s *Server) URL() string { return s.cluster.URL() }

// TLSConfig returns a configuration for TLS clients; see [Cluster.TLSConfig].
func (s *Server) TLSConfig() *tls.Config { return s.cluster.TLSConfig() }

// TLSFiles returns the paths of the generated certificate and its key; see [Cluster.TLSFiles].
func (s *Server) TLSFiles() (cert, key string) { return s.cluster.TLSFiles() }

// SentinelAddr returns the address of the Sentinel that the directive [Sentinel] adds.
func (s *Server) SentinelAddr() string {
	s.cluster.t.Helper()
	return s.cluster.SentinelAddrs()[0]
}

// RequireAuth sets the password of the default user; see [Cluster.RequireAuth].
func (s *Server) RequireAuth(password string) {
	s.cluster.t.Helper()
	s.cluster.RequireAuth(password)
}

// RequireUserAuth adds a user with all permissions; see [Cluster.RequireUserAuth].
func (s *Server) RequireUserAuth(user, password string) {
	s.cluster.t.Helper()
	s.cluster.RequireUserAuth(user, password)
}

// SetError makes the server answer commands with an error; see [Node.SetError].
func (s *Server) SetError(text string, commands ...string) {
	s.cluster.t.Helper()
	s.cluster.SetError(text, commands...)
}

// Try is like Do, but returns an error instead of failing the test.
func (s *Server) Try(args ...any) (any, error) { return s.cluster.Try(args...) }

// Do runs a command with all permissions, and returns its reply as nil, a string, an int64 or a []any.
//
// An error reply fails the test that has started the server. On that test's goroutine, it also stops the test. In a subtest
// or another goroutine, Do returns nil instead.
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
