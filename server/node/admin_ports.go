package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/config"
)

// openAdmin prepares the admin API and the console, and serves them on admin-port.
func (m *Member) openAdmin() error {
	v := m.node.config.Load()
	plain, err := m.listenAdmin(v)
	if err != nil || plain == nil && v.TLS.AdminPort == 0 {
		return err
	}
	api, err := cluster.Admin(cluster.AdminOptions{
		Source: m.backupSource(), Drives: m.MigrationStatus, OneShard: !m.node.Clustered, Marks: m.node.backups.RestorePoints(), Backups: m.node.backups, Standby: m.node.standby, Release: Version,
		Access: cluster.Access{Token: v.Cluster.AdminToken, File: m.tokenFile, Users: m.node.authorizeUser, Default: m.node.authorizeDefault},
		Debug:  m.node.options.Debug, Scrubber: m.node.scrubber,
	})
	if err != nil {
		if plain != nil {
			_ = plain.Close() // never used
		}
		return err
	}
	handler, maxConns := m.node.withConsole(m.node.auditCalls(api)), WebFiles-WebFiles/4
	if plain != nil && v.TLS.AdminPort != 0 {
		maxConns /= 2 // separate limits, so that remote clients cannot lock local tools out
	}
	if v.TLS.AdminPort != 0 {
		m.tlsAdmin = newAdminServer(handler, maxConns)
		m.tlsAdmin.ErrorLog = slog.NewLogLogger(m.node.log.Handler(), slog.LevelDebug) // anyone can fail a handshake
	}
	if plain != nil {
		m.admin = newAdminServer(handler, maxConns)
		m.serveAdmin(m.admin, plain, "http://"+m.At.Admin+"/")
	}
	return nil
}

// listenAdmin opens admin-port and writes the admin token file. It returns nil if the port is disabled, or is
// unavailable and was not configured explicitly.
func (m *Member) listenAdmin(v *config.Values) (net.Listener, error) {
	if m.At.Admin == "" {
		return nil, nil
	}
	if host, _, _ := net.SplitHostPort(m.At.Admin); v.Cluster.AdminToken == "" && !isLoopback(host) {
		return nil, errors.New("admin-bind other than loopback needs an admin-token")
	}
	on, err := m.node.network().Listen(context.Background(), "tcp", m.At.Admin)
	if err != nil {
		if v.Cluster.AdminPort > 0 {
			return nil, fmt.Errorf("the admin API cannot listen: %w", err)
		}
		m.node.log.Warn("the admin API is disabled because its port cannot be opened; set admin-port to a free port, or to -1", "error", err)
		m.At.Admin = ""
		return nil, nil
	}
	// a full disk must not prevent a start
	if m.tokenFile, err = cluster.WriteTokenFile(v.Dir, m.At.Admin, newToken()); err != nil {
		m.node.log.Warn("cannot write the admin token file: admin API calls need a user or the admin-token", "error", err)
	}
	return on, nil
}

// ServeTLSAdmin serves the admin API and the console on a TCP listener for tls-admin-port, which must be configured.
// The listener is closed with the node.
func (m *Member) ServeTLSAdmin(on net.Listener) {
	m.serveAdmin(m.tlsAdmin, tls.NewListener(on, m.node.Certificates.Listening()), "https://"+on.Addr().String()+"/")
}

func newAdminServer(handler http.Handler, maxConns int) *http.Server {
	s := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10}
	LimitVisitors(s, maxConns)
	return s
}

func (m *Member) serveAdmin(s *http.Server, on net.Listener, url string) {
	m.node.log.Info("serving the web console", "url", url)
	m.running.Go(func() {
		if err := s.Serve(on); !errors.Is(err, http.ErrServerClosed) {
			m.node.log.Error("the admin API has stopped", "error", err)
		}
	})
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
