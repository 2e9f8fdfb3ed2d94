package transport

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// acceptsPerTurn bounds how many connections one listener accepts in one turn.
const acceptsPerTurn = 64

// Listen listens for plain connections: network is "tcp", "tcp4", "tcp6" or "unix". The server must have been started.
func (s *Server) Listen(network, addr string) (net.Addr, error) {
	return s.addListener(func() (listener, net.Addr, error) {
		if s.opts.Portable || s.opts.Network != nil {
			return s.openStreamListener(network, addr, nil)
		}
		return s.openAcceptor(network, addr)
	})
}

// acceptor is a listening socket in a loop's epoll instance.
type acceptor struct {
	server *Server
	loop   *Loop
	ln     net.Listener // keeps the socket open, and removes a Unix socket's file
	sysfd  int
	isUnix bool
	closed bool
}

func (s *Server) openAcceptor(network, addr string) (listener, net.Addr, error) {
	ln, err := s.openSocket(network, addr)
	if err != nil {
		return nil, nil, err
	}
	a := &acceptor{server: s, loop: s.loops[0], ln: ln, isUnix: network == "unix"}
	if err := a.register(); err != nil {
		ln.Close()
		return nil, nil, err
	}
	return a, ln.Addr(), nil
}

// register adds the listening socket to the loop's epoll instance.
func (a *acceptor) register() error {
	sc, ok := a.ln.(syscall.Conn)
	if !ok {
		return fmt.Errorf("transport: cannot listen on %s", a.ln.Addr().Network())
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return fmt.Errorf("transport: setting up the listening socket: %w", err)
	}
	if err := raw.Control(func(fd uintptr) { a.sysfd = int(fd) }); err != nil {
		return fmt.Errorf("transport: setting up the listening socket: %w", err)
	}
	result := make(chan error, 1)
	if !a.loop.Post(func() { result <- epollOf(a.loop).add(a.sysfd, unix.EPOLLIN, a) }) {
		return ErrServerClosed
	}
	return <-result
}

// ready implements eventHandler.
func (a *acceptor) ready(uint32) {
	for range acceptsPerTurn {
		if a.server.full() {
			a.pauseUntilTick()
			return
		}
		fd, peer, err := unix.Accept4(a.sysfd, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		switch {
		case err == nil:
			a.assignToLoop(fd, peer)
		case errors.Is(err, unix.EAGAIN):
			return
		case errors.Is(err, unix.EINTR) || errors.Is(err, unix.ECONNABORTED):
		default: // probably out of descriptors; the socket stays ready, so the loop would spin
			a.server.reportAcceptError(fmt.Errorf("transport: accept: %w", err))
			a.pauseUntilTick()
			return
		}
	}
}

// pauseUntilTick stops accepting until the next tick.
func (a *acceptor) pauseUntilTick() {
	poll := epollOf(a.loop)
	if err := poll.modify(a.sysfd, 0); err != nil {
		a.server.reportAcceptError(err)
	}
	poll.onNextTick = append(poll.onNextTick, func() {
		if a.closed {
			return
		}
		if err := poll.modify(a.sysfd, unix.EPOLLIN); err != nil {
			a.server.reportAcceptError(err)
		}
	})
}

// assignToLoop assigns an accepted socket to a loop.
func (a *acceptor) assignToLoop(fd int, peer unix.Sockaddr) {
	s := a.server
	local := a.ln.Addr()
	if !a.isUnix {
		s.setTCPOptions(fd)
		if sa, err := unix.Getsockname(fd); err == nil {
			local = netAddr(sa)
		}
	}
	c := s.newConn(netAddr(peer), local, false)
	sock := &socket{c: c, poll: epollOf(c.loop), sysfd: fd}
	c.link, c.sysfd = sock, fd
	c.loop.Post(func() {
		if err := sock.attach(); err != nil {
			s.reportAcceptError(err)
			unix.Close(fd)
			s.connClosed(c)
			return
		}
		c.adopt()
	})
}

// setTCPOptions sets TCP_NODELAY and the keep-alive options. Errors are ignored, because they are harmless and have no remedy.
func (s *Server) setTCPOptions(fd int) {
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
	idle := int(time.Duration(s.keepAlive.Load()) / time.Second)
	if idle <= 0 {
		return
	}
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, idle)
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, max(idle/keepAliveProbes, 1))
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, keepAliveProbes)
}

func netAddr(sa unix.Sockaddr) net.Addr {
	switch sa := sa.(type) {
	case *unix.SockaddrInet4:
		return &net.TCPAddr{IP: sa.Addr[:], Port: sa.Port}
	case *unix.SockaddrInet6:
		return &net.TCPAddr{IP: sa.Addr[:], Port: sa.Port}
	case *unix.SockaddrUnix:
		return &net.UnixAddr{Name: sa.Name, Net: "unix"}
	}
	return &net.UnixAddr{Net: "unix"}
}

// close implements listener.
func (a *acceptor) close() error {
	done := make(chan struct{})
	if a.loop.Post(func() {
		a.closed = true
		epollOf(a.loop).remove(a.sysfd)
		close(done)
	}) {
		<-done
	}
	if err := a.ln.Close(); err != nil {
		return fmt.Errorf("transport: closing listener: %w", err)
	}
	return nil
}
