package transport

// successor implements movableLink.
func (s *socket) successor(next *Conn) (k link, attach func() error, ok bool) {
	moved := &socket{c: next, poll: epollOf(next.loop), sysfd: s.sysfd}
	return moved, moved.attach, true
}

// abandon implements movableLink.
func (s *socket) abandon() {
	s.poll.remove(s.sysfd)
	s.sysfd = -1
}

// successor implements movableLink. The tls.Conn keeps an incomplete record in a buffer of its own.
func (s *tlsSocket) successor(next *Conn) (k link, attach func() error, ok bool) {
	if s.leftovers || len(s.ahead) > 0 || s.readErr != nil {
		return nil, nil, false
	}
	moved := &tlsSocket{socket: socket{c: next, poll: epollOf(next.loop), sysfd: s.sysfd}, tls: s.tls, buffers: s.buffers}
	return moved, func() error {
		moved.scratch = moved.poll.tlsScratch()
		moved.tls.NetConn().(*wire).via = moved
		moved.events = inputEvents
		return moved.poll.add(moved.sysfd, moved.events, moved)
	}, true
}
