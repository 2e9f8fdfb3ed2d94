package server

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"
)

// importRedisData performs the import that a first start in a directory of redis-server requires.
func (srv *Server) importRedisData(importFile func(*Server, string) error) error {
	member := srv.host.Node.Member
	path := member.PendingImport()
	if path == "" {
		return nil
	}
	if importFile == nil {
		return fmt.Errorf("this program cannot import %s: move it out of the data directory", path)
	}
	if err := srv.checkAddressesAreFree(); err != nil {
		return fmt.Errorf("%s is not imported, because its Redis may still be running: stop that server, or choose another port and dir: %w", path, err)
	}
	if err := importFile(srv, path); err != nil {
		return err
	}
	return member.FinishImport()
}

// checkAddressesAreFree fails if another server listens on this one's client addresses. A Redis in another PID namespace may show in no
// other way, and would lose its files to the import.
func (srv *Server) checkAddressesAreFree() error {
	if srv.network != nil {
		return nil
	}
	v := srv.host.Config.Load()
	if v.UnixSocket != "" {
		if c, err := net.DialTimeout("unix", v.UnixSocket, time.Second); err == nil {
			_ = c.Close() // never used
			return fmt.Errorf("a server listens on %s", v.UnixSocket)
		}
	}
	var inUse error
	probe := func(network, address string) (net.Addr, error) {
		l, err := net.Listen(network, address)
		if err == nil {
			_ = l.Close() // never used
		} else if errors.Is(err, syscall.EADDRINUSE) {
			inUse = err
		}
		return nil, nil
	}
	for _, port := range []int{v.Port, v.TLS.Port} {
		if port != 0 {
			_ = listenOnEach(v.Bind, port, probe, nil) // probe returns no errors
		}
	}
	return inUse
}
