package lardertest

import (
	"net"

	"github.com/larder-db/larder/internal/lock"
)

const loopback = "127.0.0.1"

// port is a TCP port that belongs to a node, also while the node is down.
type port struct {
	number int
	addr   string

	mu struct {
		lock.Leaf
		first   net.Listener // the listener that has chosen the number, until a server takes it
		release func()       // ends the reservation, or is nil
	}
}

func newPort() (*port, error) {
	ln, err := net.Listen("tcp", loopback+":0")
	if err != nil {
		return nil, err
	}
	p := &port{number: ln.Addr().(*net.TCPAddr).Port, addr: ln.Addr().String()}
	p.mu.first = ln
	return p, nil
}

// listen returns a listener on the port. The port is reserved again when the listener is closed.
func (p *port) listen() (ln net.Listener, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ln, p.mu.first = p.mu.first, nil; ln == nil {
		if ln, err = net.Listen("tcp", p.addr); err != nil {
			return nil, err
		}
		p.releaseLocked()
	}
	return portListener{ln, p}, nil
}

func (p *port) releaseLocked() {
	if p.mu.release != nil {
		p.mu.release()
		p.mu.release = nil
	}
}

// close frees the port. No server may be listening.
func (p *port) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.releaseLocked(); p.mu.first != nil {
		_ = p.mu.first.Close() // it has accepted nothing
	}
}

type portListener struct {
	net.Listener
	port *port
}

func (l portListener) Close() error {
	l.port.mu.Lock()
	defer l.port.mu.Unlock()
	err := l.Listener.Close()
	if err == nil {
		l.port.mu.release = reservePort(l.port.number)
	}
	return err
}
