package transport

import (
	"context"
	"fmt"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// openSocket opens a listener with the configured backlog. Package net always requests the system's maximum, so the
// backlog is set by a second listen call.
func (s *Server) openSocket(network, addr string) (net.Listener, error) {
	if s.opts.Network != nil {
		return s.opts.Network.Listen(context.Background(), network, addr)
	}
	ln, err := listenConfig.Listen(context.Background(), network, addr)
	if err != nil {
		return nil, fmt.Errorf("transport: %w", err)
	}
	sc, ok := ln.(syscall.Conn)
	if s.opts.Backlog == nil || !ok {
		return ln, nil
	}
	var listenErr error
	raw, err := sc.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { listenErr = unix.Listen(int(fd), *s.opts.Backlog) })
	}
	if err == nil {
		err = listenErr
	}
	if err != nil {
		_ = ln.Close()
		return nil, fmt.Errorf("transport: backlog: %w", err)
	}
	return ln, nil
}
