package server

import (
	"fmt"
	"net"
	"net/http"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/access/adminport"
	"github.com/larder-db/larder/server/internal/access/audit"
	"github.com/larder-db/larder/server/internal/console"
)

// openConsole starts the web console if the node has an admin port.
func (srv *Server) openConsole(v *config.Values) {
	n := srv.host.Node
	if n.Member.At.Admin == "" && v.TLS.AdminPort == 0 {
		return
	}
	c := console.New(console.Options{Host: srv.host, Dial: srv.dialForward, Token: v.Cluster.AdminToken, Page: console.Page()})
	srv.console.Store(c)
	handler := adminport.Console(c)
	n.Console.Store(&handler)
}

// listenTLSAdmin serves the admin API and the console on the tls-admin-port of each bind address.
func (srv *Server) listenTLSAdmin(v *config.Values) error {
	if v.TLS.AdminPort == 0 {
		return nil
	}
	err := listenOnEach(v.Bind, v.TLS.AdminPort, func(network, address string) (net.Addr, error) {
		listener, err := srv.listenHTTP(network, address)
		if err != nil {
			return nil, err
		}
		srv.host.Node.ServeTLSAdmin(listener)
		return listener.Addr(), nil
	}, func(address string, err error) {
		srv.host.Log.Debug("not serving the admin API on an optional address", "addr", address, "error", err)
	})
	if err != nil {
		return fmt.Errorf("tls-admin-port: %w", err)
	}
	return nil
}

// closeConsole stops the web console. It must be called before the sessions are closed.
func (srv *Server) closeConsole() {
	if c := srv.console.Load(); c != nil {
		srv.host.Node.Console.Store(nil)
		c.Close()
	}
}

// installDefaultUserCheck installs the check for admin API calls without credentials. Like client connections, they get the
// permissions of the default user, provided that it needs no password and no proxy has forwarded them. With admin-trust-loopback, the
// check allows every call.
func (srv *Server) installDefaultUserCheck() {
	authorize := func(r *http.Request, changes bool) *admin.Refusal {
		v := srv.host.Config.Load()
		if v.Cluster.AdminTrustLoopback {
			return nil // admin.Access has already rejected remote hosts and browsers
		}
		if admin.IsProxied(r) {
			return &admin.Refusal{Status: http.StatusUnauthorized, Why: "a request through a proxy needs credentials: set an admin-token, " +
				"or authenticate as an ACL user with a password. If the proxy authenticates all callers, set admin-trust-loopback yes"}
		}
		u := srv.host.NewLogin().User()
		if u == nil {
			return &admin.Refusal{Status: http.StatusUnauthorized, Why: "the default user has a password: authenticate as an ACL user (LARDER_ADMIN_USER and " +
				"LARDER_ADMIN_PASSWORD for larder's commands), or run larder as root or the server's own user. " +
				"To allow all local requests without credentials, set admin-trust-loopback yes"}
		}
		if !v.AdmitsLocalUsers() {
			return &admin.Refusal{Status: http.StatusUnauthorized, Why: "no client port is open to all local users, so the admin API needs credentials too: " +
				"run larder as root or the server's own user, or authenticate as an ACL user with a password"}
		}
		if why := srv.host.ForbidsAdmin(u, changes); why != "" {
			return &admin.Refusal{Status: http.StatusForbidden, Why: why}
		}
		return nil
	}
	srv.host.Node.DefaultMayCall.Store(&authorize)
}

// callerOf returns the name of the user who made an admin API call, or "" if the call used a token. A call without credentials is
// attributed to the default user.
func (srv *Server) callerOf(r *http.Request) string {
	if r.Header.Get("Authorization") == "" && r.Header.Get("Larder-Console") == "" {
		return acl.DefaultName
	}
	if c := srv.console.Load(); c != nil {
		return audit.Text(accounts.LoggedName(c.UserOf(r)))
	}
	return ""
}
