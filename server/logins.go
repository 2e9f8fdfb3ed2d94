package server

import (
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/tokens"
)

// openTokens starts the verifier of tokens. clock may be nil.
func (srv *Server) openTokens(v *config.Values, clock func() time.Time) (err error) {
	if clock == nil {
		clock = time.Now
	}
	srv.host.Tokens, err = tokens.Open(v.JWT, clock, srv.host.Log)
	return err
}

// registerLoginHooks applies CONFIG SET to the directives for logins by token and by certificate.
func (srv *Server) registerLoginHooks() {
	srv.host.Config.OnChange(func(_, new *config.Values) error { return srv.host.Tokens.Configure(new.JWT) },
		"jwt-issuer", "jwt-audience", "jwt-keys", "jwt-keys-ca-file", "jwt-keys-token-file", "jwt-user-claim")
	srv.host.Config.OnSet(srv.warnOfOpenDefault, "jwt-keys", "tls-auth-clients-user")
}

// warnOfOpenDefault warns if an ACL file, certificates or tokens are configured, but clients need not log in.
func (srv *Server) warnOfOpenDefault(v *config.Values) {
	if !srv.host.Accounts.Default().Open() {
		return
	}
	if v.ACLFile != "" {
		srv.host.Log.Warn("the default user has no password, so clients need not log in: give it one in the ACL file, or add the line 'user default off'",
			"aclfile", v.ACLFile, "other_users", len(srv.host.Accounts.List())-1)
	}
	if v.TLS.AuthClientsUser != config.TLSUserOff {
		srv.host.Log.Warn("the default user has no password, so a client whose certificate names no user gets its permissions: set requirepass")
	}
	if v.JWT.Enabled() {
		srv.host.Log.Warn("the default user has no password, so a client without a token gets its permissions: set requirepass")
	}
}
