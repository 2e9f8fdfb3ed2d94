package transport

import (
	"context"
	"net"
)

// Network provides a server's connections. They need not have file descriptors.
type Network interface {
	// Listen behaves like net.ListenConfig.Listen.
	Listen(ctx context.Context, network, address string) (net.Listener, error)
	// DialContext behaves like net.Dialer.DialContext.
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
	// Pair returns the two ends of a connection within this process. Each has CloseWrite.
	Pair() (a, b net.Conn, err error)
}

// Pair returns both ends of an in-process connection, one of which can be passed to Adopt or Admit. Both support
// EndWriting.
func (s *Server) Pair() (a, b net.Conn, err error) {
	if s.opts.Network != nil {
		return s.opts.Network.Pair()
	}
	return Pair()
}

// Dial connects to another server.
func (s *Server) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if s.opts.Network != nil {
		return s.opts.Network.DialContext(ctx, network, address)
	}
	var d net.Dialer
	return d.DialContext(ctx, network, address)
}
