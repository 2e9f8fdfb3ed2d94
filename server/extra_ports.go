package server

import (
	"net"

	"github.com/larder-db/larder/server/config"
)

// listenExtraPorts opens the Sentinel ports and the primary ports that are configured.
func (srv *Server) listenExtraPorts(v *config.Values) error {
	p := v.ExtraPorts
	for _, port := range []int{p.Sentinel, p.TLSSentinel, p.Primary, p.TLSPrimary} {
		if port == 0 {
			continue
		}
		listen := srv.host.Net.Listen
		if port == p.TLSSentinel || port == p.TLSPrimary {
			listen = srv.listenTLS
		}
		if err := srv.listenTCP(v.Bind, port, listen); err != nil {
			return err
		}
	}
	return nil
}

func (srv *Server) listenTLS(network, addr string) (net.Addr, error) {
	return srv.host.Net.ListenTLS(network, addr, srv.host.Node.Certificates.Listening())
}
