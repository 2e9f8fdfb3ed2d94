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

// keepAlive drops an idle connection about 10 s after its peer has vanished.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 5 * time.Second / 3, Count: 3}

// network returns Options.Network or, if that is nil, a System with TCP keep-alive.
func (o *Options) network() Network {
	if o.Network != nil {
		return o.Network
	}
	return &System{net.ListenConfig{KeepAliveConfig: keepAlive}, net.Dialer{KeepAliveConfig: keepAlive}}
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
