package server

import (
	"net/http"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/audit"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/console"
	"github.com/larder-db/larder/server/node"
)

// openConsole opens the console where there is a port for administrators.
func (srv *Server) openConsole(v *config.Values) {
	n := srv.host.Node
	if n.Member.At.Admin == "" {
		return
	}
	c := console.New(console.Options{Host: srv.host, Dial: srv.dialForward, Guarded: v.Cluster.AdminToken != "", Page: console.Page()})
	srv.console.Store(c)
	shown := node.Console(c)
	n.Console.Store(&shown)
}

// closeConsole ends what it does, while there still are sessions.
func (srv *Server) closeConsole() {
	if c := srv.console.Load(); c != nil {
		srv.host.Node.Console.Store(nil)
		c.Close()
	}
}

// admitDefault has calls of the administrators' API without credentials judged as client connections are: by the rights of the user default, if that
// needs no password.
func (srv *Server) admitDefault() {
	judge := func(changes bool) *cluster.Refusal {
		if srv.host.Config.Load().Cluster.AdminTrustLoopback {
			return nil // cluster.Access has refused other machines and browsers
		}
		u := srv.host.NewLogin().User()
		if u == nil {
			return &cluster.Refusal{Status: http.StatusUnauthorized, Why: "the user default has a password: call as a user (LARDER_ADMIN_USER and " +
				"LARDER_ADMIN_PASSWORD for larder's commands), or run larder as root or the server's own user. " +
				"To let every program on this machine call without credentials, set admin-trust-loopback yes"}
		}
		if why := srv.host.ForbidsAdmin(u, changes); why != "" {
			return &cluster.Refusal{Status: http.StatusForbidden, Why: why}
		}
		return nil
	}
	srv.host.Node.DefaultMayCall.Store(&judge)
}

// callerOf is the user by whose rights the administrators' API was called; empty: it was a token's.
func (srv *Server) callerOf(r *http.Request) string {
	if r.Header.Get("Authorization") == "" && r.Header.Get("Larder-Console") == "" {
		return acl.DefaultName
	}
	if c := srv.console.Load(); c != nil {
		return audit.Text(c.UserOf(r))
	}
	return ""
}
