package server

import (
	"net"
	"slices"

	"github.com/larder-db/larder/server/internal/forwarding/mux"
	"github.com/larder-db/larder/server/transport"
)

// linkToFakeLeader returns the dialer's end of a shared link. Each channel becomes a socket, which is passed to accept. The link's
// goroutines end when the dialer closes it.
func linkToFakeLeader(accept func(net.Conn)) net.Conn {
	here, there := net.Pipe()
	l := &fakeLoop{posted: make(chan func(), 1024), closed: make(chan struct{})}
	l.post(func() {
		mux.Start(there, mux.Options{
			Post:      l.post,
			AtTurnEnd: func(f func()) { l.atTurnEnd = append(l.atTurnEnd, f) },
			Go:        func(f func()) { go f() },
			Accept:    func(ch *mux.Channel) mux.Receiver { return l.bridge(ch, accept) },
			Closed:    func(error) { close(l.closed) },
		})
	})
	go l.run()
	return here
}

// fakeLoop is the event loop of one link.
type fakeLoop struct {
	posted    chan func()
	closed    chan struct{}
	atTurnEnd []func()
}

func (l *fakeLoop) post(f func()) bool {
	select {
	case l.posted <- f:
		return true
	case <-l.closed:
		return false
	}
}

func (l *fakeLoop) run() {
	for {
		select {
		case f := <-l.posted:
			f()
		case <-l.closed:
			return
		}
		due := l.atTurnEnd
		l.atTurnEnd = nil
		for _, f := range due {
			f()
		}
	}
}

// bridge connects a channel to a socket. The commands must fit into the socket's buffer.
func (l *fakeLoop) bridge(ch *mux.Channel, accept func(net.Conn)) mux.Receiver {
	here, there, err := transport.Pair()
	if err != nil {
		panic(err)
	}
	s := &channelSocket{channel: ch, conn: here}
	go func() {
		defer here.Close()
		buffer := make([]byte, 64<<10)
		for ended := false; !ended; {
			n, err := here.Read(buffer)
			data := slices.Clone(buffer[:n])
			ended = err != nil
			l.post(func() {
				s.unsent, s.ended = append(s.unsent, data...), err != nil
				s.Writable()
			})
		}
	}()
	accept(there)
	return s
}

// channelSocket implements mux.Receiver by writing to a socket.
type channelSocket struct {
	channel *mux.Channel
	conn    net.Conn
	unsent  []byte // from the socket; waits for credit
	ended   bool   // close the channel after unsent
}

func (s *channelSocket) Receive(p []byte) int {
	_, _ = s.conn.Write(p) // the fake leader may have closed its end
	return len(p)
}

func (s *channelSocket) Writable() {
	s.unsent = s.unsent[s.channel.Write(s.unsent):]
	if s.ended && len(s.unsent) == 0 {
		s.channel.Close()
	}
}

func (s *channelSocket) HungUp()      {}
func (s *channelSocket) EOF()         { transport.EndWriting(s.conn) }
func (s *channelSocket) Failed(error) { _ = s.conn.Close() }
