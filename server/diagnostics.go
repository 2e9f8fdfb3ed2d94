package server

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/larder-db/larder/internal/diagnostics"
	"github.com/larder-db/larder/server/config"
)

// debugHandler serves the admin API's routes under /debug/. Profiles and the configuration are available as soon as the admin
// port is open, and INFO while the server accepts clients.
func (srv *Server) debugHandler() http.Handler {
	return diagnostics.Handler(diagnostics.Source{
		Info: func() (string, bool) {
			if !srv.serving.Load() {
				return "", false
			}
			return srv.process.Figures(srv.host), true
		},
		Latency: func() (string, bool) {
			if !srv.serving.Load() {
				return "", false
			}
			return srv.host.Diagnosis(), true
		},
		Config: func() string { return redactedConfig(srv.host.Config) },
	})
}

// redactedConfig lists the directives that have an effect, one per line, and hides the values of the sensitive ones. Like
// CONFIG GET, it omits user and rename-command.
func redactedConfig(c *config.Config) string {
	var b strings.Builder
	var names []string
	for _, d := range config.Directives() {
		names = append(names, d.Name)
	}
	for _, pair := range c.Get(names...) {
		d := config.Lookup(pair.Name)
		switch {
		case d.Inert:
		case d.Flags&config.Sensitive != 0 && pair.Value != "":
			fmt.Fprintf(&b, "%s (hidden)\n", d.Name)
		default:
			fmt.Fprintf(&b, "%s %q\n", d.Name, pair.Value)
		}
	}
	return b.String()
}
