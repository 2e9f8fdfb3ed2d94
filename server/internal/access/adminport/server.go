// Package adminport serves the admin API and the web console on admin-port and tls-admin-port. It owns the listeners and the
// token file. The routes are in packages cluster and console.
package adminport

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/internal/httpserver"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
)

// Server serves the admin ports of one node. Set its exported fields, and call Open.
type Server struct {
	Hooks    Hooks
	Network  peer.Network
	Log      *slog.Logger
	MaxConns int    // of both ports together
	Address  string // of admin-port, or ""; Open clears it if the default port is unavailable

	plain     *httpserver.Server // nil if admin-port is closed
	secure    *httpserver.Server // nil without tls-admin-port
	tokenFile *admin.TokenFile   // nil if there is none
}

// Open prepares the admin API and the console, and serves them on admin-port. It sets o.Access itself.
func (s *Server) Open(v *config.Values, o admin.Options) error {
	plain, err := s.listen(v)
	if err != nil || plain == nil && v.TLS.AdminPort == 0 {
		return err
	}
	o.Access = admin.Access{Token: v.Cluster.AdminToken, File: s.tokenFile, Users: s.Hooks.authorizeUser, Default: s.Hooks.authorizeDefault}
	api, err := admin.Handler(o)
	if err != nil {
		if plain != nil {
			_ = plain.Close() // never used
		}
		return err
	}
	handler, maxConns := s.Hooks.withConsole(s.Hooks.auditCalls(api)), s.MaxConns
	if plain != nil && v.TLS.AdminPort != 0 {
		maxConns /= 2 // separate limits, so that remote clients cannot lock local tools out
	}
	if v.TLS.AdminPort != 0 {
		s.secure = newHTTPServer(handler, maxConns, slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug)) // anyone can fail a handshake
	}
	if plain != nil {
		s.plain = newHTTPServer(handler, maxConns, nil)
		s.serve(s.plain, plain, "http://"+s.Address+"/")
	}
	return nil
}

// listen opens admin-port and writes the admin token file. It returns nil if the port is disabled, or is
// unavailable and was not configured explicitly.
func (s *Server) listen(v *config.Values) (net.Listener, error) {
	if s.Address == "" {
		return nil, nil
	}
	if host, _, _ := net.SplitHostPort(s.Address); v.Cluster.AdminToken == "" && !isLoopback(host) {
		return nil, errors.New("admin-bind other than loopback needs an admin-token")
	}
	on, err := s.Network.Listen(context.Background(), "tcp", s.Address)
	if err != nil {
		if v.Cluster.AdminPort > 0 {
			return nil, fmt.Errorf("the admin API cannot listen: %w", err)
		}
		s.Log.Warn("the admin API is disabled because its port cannot be opened; set admin-port to a free port, or to -1", "error", err)
		s.Address = ""
		return nil, nil
	}
	// a full disk must not prevent a start
	if s.tokenFile, err = admin.WriteTokenFile(v.Dir, s.Address, rand.Text()); err != nil {
		s.Log.Warn("cannot write the admin token file: admin API calls need a user or the admin-token", "error", err)
	}
	return on, nil
}

// ServeTLS serves the admin API and the console on a TCP listener for tls-admin-port, which must be configured.
// Close closes the listener.
func (s *Server) ServeTLS(on net.Listener, c *tls.Config) {
	s.serve(s.secure, tls.NewListener(on, c), "https://"+on.Addr().String()+"/")
}

func newHTTPServer(handler http.Handler, maxConns int, errorLog *log.Logger) *httpserver.Server {
	return httpserver.New(&http.Server{
		Handler: handler, ErrorLog: errorLog,
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10,
	}, maxConns)
}

func (s *Server) serve(api *httpserver.Server, on net.Listener, url string) {
	s.Log.Info("serving the web console", "url", url)
	api.Start(on, func(err error) { s.Log.Error("the admin API has stopped", "error", err) })
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// Close closes the ports and their connections. It may be called even if Open has failed or was not called.
func (s *Server) Close() {
	s.plain.Close()
	s.secure.Close()
	if s.tokenFile != nil {
		_ = s.tokenFile.Remove() // a leftover token is no longer valid
	}
}

// Wait waits for the requests that Close has cancelled.
func (s *Server) Wait() {
	s.plain.Wait()
	s.secure.Wait()
}
