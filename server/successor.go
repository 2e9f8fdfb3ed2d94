package server

import (
	"net"

	"github.com/larder-db/larder/server/session"
)

// Dial opens an in-process client connection with all permissions.
func (srv *Server) Dial() (net.Conn, error) {
	clientEnd, serverEnd, err := srv.host.Net.Pair()
	if err != nil {
		return nil, err
	}
	srv.host.Net.Admit(serverEnd, session.OwnImporter{})
	return clientEnd, nil
}

// Import returns the recorded progress of an import into this server, or "" if there is none. leads reports whether
// this node is the leader, and therefore responsible for resuming the import.
func (srv *Server) Import() (progress string, leads bool) {
	sh := srv.host.Node.Sole()
	if sh == nil || srv.host.Node.Clustered || srv.host.Node.Routing.Load().Sharded() {
		return "", false
	}
	return sh.Engine.Keys().ShownProgress(), sh.Group.CanRead()
}
