package peer

import (
	"context"
	"net"
	"time"
)

// Network provides an endpoint's listeners and outbound connections.
type Network interface {
	// Listen works like net.ListenConfig.Listen.
	Listen(ctx context.Context, network, address string) (net.Listener, error)
	// DialContext works like net.Dialer.DialContext.
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// System is the operating system's network. The zero value is ready to use, and has Go's default keep-alive settings.
type System struct {
	net.ListenConfig
	net.Dialer
}

// network returns Options.Network or, if that is nil, a System with the configured TCP keep-alive.
func (o *Options) network() Network {
	if o.Network != nil {
		return o.Network
	}
	return &System{net.ListenConfig{KeepAliveConfig: o.keepAlive()}, net.Dialer{KeepAliveConfig: o.keepAlive()}}
}

// resolver returns the resolver of Options.Network, which may have none, or else that of the operating system.
func (o *Options) resolver() resolver {
	if o.Network == nil {
		return net.DefaultResolver
	}
	r, _ := o.Network.(resolver)
	return r
}

// dialUntil opens a TCP connection, giving up at a deadline measured by Options.Clock, or when the endpoint closes.
func (e *Endpoint) dialUntil(ctx context.Context, deadline time.Time, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, deadline.Sub(e.opts.Clock()))
	defer cancel()
	defer context.AfterFunc(e.lifetime, cancel)()
	c, err := e.network.DialContext(ctx, "tcp", addr)
	if err != nil && e.lifetime.Err() != nil {
		return nil, ErrClosed
	}
	return c, err
}
