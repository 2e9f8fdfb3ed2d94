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

// registerLoginHooks applies CONFIG SET to the directives for logins by token.
func (srv *Server) registerLoginHooks() {
	srv.host.Config.OnChange(func(_, new *config.Values) error { return srv.host.Tokens.Configure(new.JWT) },
		"jwt-issuer", "jwt-audience", "jwt-keys", "jwt-keys-ca-file", "jwt-keys-token-file", "jwt-user-claim")
}
