package standby

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
)

// directClientLifetime is how long a client and its connections are reused. The next one reads the TLS files again.
const directClientLifetime = 10 * time.Second

// DirectSource returns a client for the admin API that a follow-from value names, or nil if it names a backup location.
// Credentials come from the same environment variables as for the larder command, and certificates for larders:// from
// the files of t. If network is nil, the OS network is used.
func DirectSource(from string, t config.TLS, network peer.Network) (*admin.Client, error) {
	scheme, address, isURL := strings.Cut(from, "://")
	if !isURL || scheme != "larder" && scheme != "larders" {
		return nil, nil
	}
	api := &admin.Client{Address: strings.TrimSuffix(address, "/"), Secure: scheme == "larders", Token: os.Getenv("LARDER_ADMIN_TOKEN"),
		User: os.Getenv("LARDER_ADMIN_USER"), Password: os.Getenv("LARDER_ADMIN_PASSWORD")}
	if !api.Secure && network == nil {
		return api, nil
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: directTimeout}).DialContext, IdleConnTimeout: directClientLifetime}
	if network != nil {
		transport = &http.Transport{DialContext: network.DialContext, DisableKeepAlives: true}
	}
	if api.Secure {
		secure, err := certs.Dialing(t)
		if err != nil {
			return nil, fmt.Errorf("the TLS files for %s: %w", from, err)
		}
		transport.TLSClientConfig, transport.TLSHandshakeTimeout = secure, directTimeout
	}
	api.HTTP = &http.Client{Transport: transport}
	return api, nil
}

// directClient is a result of DirectSource, kept so that a round needs no TLS handshake.
type directClient struct {
	api     *admin.Client
	from    string
	created time.Time
}

// directSource is DirectSource for the current configuration.
func (s *Service) directSource() (*admin.Client, error) {
	v, old := s.config.Load(), s.direct.Load()
	if old != nil && old.from == v.Backup.FollowFrom && time.Since(old.created) < directClientLifetime {
		return old.api, nil
	}
	api, err := DirectSource(v.Backup.FollowFrom, v.TLS, s.node.Network())
	if err != nil {
		if old == nil || old.from != v.Backup.FollowFrom {
			return nil, err
		}
		api = old.api // the files may be in the middle of a renewal
	}
	s.closeDirectConnections()
	s.direct.Store(&directClient{api, v.Backup.FollowFrom, time.Now()})
	return api, nil
}

// closeDirectConnections closes the idle connections to a directly followed node.
func (s *Service) closeDirectConnections() {
	if c := s.direct.Load(); c != nil && c.api != nil && c.api.HTTP != nil {
		c.api.HTTP.CloseIdleConnections()
	}
}

// isUnreachable reports whether a request has failed because the node did not respond. A node that fails the TLS
// handshake is running, and may have writes that the standby lacks.
func isUnreachable(err error) bool {
	_, failed := errors.AsType[*url.Error](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	op, ok := errors.AsType[*net.OpError](err)
	alert := ok && op.Op == "remote error" // crypto/tls exports no type for it
	return failed && !untrusted && !notTLS && !alert && !errors.Is(err, http.ErrSchemeMismatch)
}
