package standby

import (
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/larder-db/larder/server/config"
)

// A promotion without --force is allowed if the source is unreachable, so a failed handshake must not count as that.
func TestSourceThatFailsTheHandshakeIsReachable(t *testing.T) {
	start := func(secure *tls.Config) *httptest.Server {
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		if s.TLS = secure; secure != nil {
			s.StartTLS()
		} else {
			s.Start()
		}
		t.Cleanup(s.Close)
		return s
	}
	untrusted, plain, stopped := start(&tls.Config{}), start(nil), start(nil)
	alerting := start(&tls.Config{MaxVersion: tls.VersionTLS11})
	stopped.Close()
	for name, s := range map[string]*httptest.Server{"untrusted": untrusted, "plain": plain, "alerting": alerting, "stopped": stopped} {
		api, err := DirectSource("larders://"+s.Listener.Addr().String(), config.TLS{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := api.Metadata(t.Context()); err == nil || isUnreachable(err) != (s == stopped) {
			t.Errorf("%s: got %v, unreachable: %t", name, err, isUnreachable(err))
		}
	}
}
