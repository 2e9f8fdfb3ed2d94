package server

import (
	"net/http"
	"strings"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/audit"
)

// openAudit opens the audit log, if the configuration asks for it.
func (srv *Server) openAudit(v *config.Values) (err error) {
	if v.AuditLog == "" {
		return nil
	}
	srv.audit, err = audit.Open(v.AuditLog, func(err error) {
		srv.host.Log.Error("cannot write the audit log: records are lost until it is writable again", "file", v.AuditLog, "error", err)
	})
	if err != nil {
		return err
	}
	recordCall := func(r *http.Request, status int) {
		outcome := "done"
		if status >= http.StatusBadRequest {
			outcome = "refused"
		}
		srv.audit.Add(&audit.Record{Event: "admin", User: srv.callerOf(r), Addr: r.RemoteAddr, Command: audit.Text(r.Method + " " + r.URL.Path), Outcome: outcome})
	}
	srv.host.Node.AdminCalled.Store(&recordCall)
	return srv.host.SetAudit(srv.audit, strings.Fields(v.AuditCommands))
}

// closeAudit closes the audit log. It must be called after all clients have disconnected.
func (srv *Server) closeAudit() {
	if srv.audit == nil {
		return
	}
	srv.host.Node.AdminCalled.Store(nil)
	srv.audit.Close()
	if lost := srv.audit.Lost.Load(); lost > 0 {
		srv.host.Log.Warn("dropped audit records that could not be written in time", "records", lost)
	}
}
