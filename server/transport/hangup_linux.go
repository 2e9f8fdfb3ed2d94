package transport

import (
	"io"

	"golang.org/x/sys/unix"
)

// A stream's reader blocks while reading is paused and input is pending, so it cannot see EOF. The first time this
// happens, the socket is registered with the loop's epoll instance for a one-shot hang-up event, at the cost of one
// system call.

// hasHungUp reports whether the peer of an open socket has closed its write side, even if input is still unread.
func hasHungUp(fd int) bool { return hasEvent(fd, unix.POLLRDHUP) }

// hasInput reports whether an open socket is readable.
func hasInput(fd int) bool { return hasEvent(fd, unix.POLLIN) }

func hasEvent(fd int, event int16) bool {
	list := [1]unix.PollFd{{Fd: int32(fd), Events: event}}
	n, err := unix.Poll(list[:], 0)
	return err == nil && n > 0
}

// closedInOrder reports whether events, which include EPOLLHUP or EPOLLERR, mean no more than the end of the input. Unlike
// a TCP socket, a Unix socket reports EPOLLHUP after an ordinary close.
func (c *Conn) closedInOrder(events uint32) bool {
	return (events&unix.EPOLLERR == 0 || !c.hasOutput()) && !c.needsReader()
}

// watchHangUp registers the stream with its loop for a hang-up event.
func (st *stream) watchHangUp() {
	p, ok := st.c.loop.poll.(*epoll)
	if st.watched || !ok {
		return
	}
	st.watched = true
	withDescriptor(st.conn, func(fd int) {
		if p.add(fd, unix.EPOLLRDHUP|unix.EPOLLONESHOT, st) == nil { // on failure, EOF is seen when reading resumes
			st.watchedFd = fd
		}
	})
}

// unwatchHangUp undoes watchHangUp. The socket may already be closed, and its descriptor reused by another connection.
func (st *stream) unwatchHangUp() {
	if st.watchedFd == 0 {
		return
	}
	if p := epollOf(st.c.loop); p.handlers[st.watchedFd] == eventHandler(st) {
		p.remove(st.watchedFd)
	}
}

// ready implements eventHandler.
func (st *stream) ready(events uint32) {
	if events&(unix.EPOLLHUP|unix.EPOLLERR) != 0 && st.inputHeld && !st.c.closedInOrder(events) {
		st.c.fail(io.EOF)
		return
	}
	st.hungUp = true
	if st.inputHeld {
		st.c.handleHangUp()
	}
}
