package uplink

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/transport"
)

// socketCarrier carries one uplink on a connection of its own, to a node of a release before 0.8.0. It has three goroutines:
// one dials and closes, one reads, and one writes. They reach the uplink only by posting to its loop. After each read, the reader
// waits until the loop has consumed the data.
type socketCarrier struct {
	uplink *Uplink
	resume chan struct{} // lets the reader continue; capacity 1
	stop   context.CancelFunc

	mu struct {
		lock.Leaf
		wake   sync.Cond // signals the writer when out, ended or closed changes
		out    []byte
		ended  bool // half-close the connection after out
		closed bool
	}
}

const (
	// The read buffer has minSocketBuffer bytes until a read fills it.
	minSocketBuffer = 1 << 10
	maxSocketBuffer = 16 << 10
	// maxRetainedBuffer is the size beyond which a write buffer is released instead of reused.
	maxRetainedBuffer = 2 << 20

	socketDialTimeout = time.Second
	// maxSocketDials limits a node's concurrent dials. After a failover all sessions dial, and their handshakes would
	// otherwise starve Raft.
	maxSocketDials = 4
)

// dialSocket starts connecting the uplink to its node in the background.
func (k *Uplink) dialSocket(r Route) {
	g := r.Group
	ctx, cancel := context.WithCancel(g.ctx)
	c := &socketCarrier{uplink: k, resume: make(chan struct{}, 1), stop: cancel}
	c.mu.wake.L, k.carrier = &c.mu, c
	g.goroutines.Go(func() { c.run(ctx, r, k.node) })
}

func (c *socketCarrier) post(fn func()) bool { return c.uplink.pool.loop.Post(fn) }

func (c *socketCarrier) postLoss(err error) { c.post(func() { c.uplink.lose(err) }) }

// run dials node, starts the reader and the writer, and closes the connection when ctx ends.
func (c *socketCarrier) run(ctx context.Context, r Route, node string) {
	g := r.Group
	select {
	case g.dialTurns <- struct{}{}:
	case <-ctx.Done():
		return
	}
	dialing, cancel := context.WithTimeout(ctx, socketDialTimeout)
	conn, err := r.DialSocket(dialing, node)
	cancel()
	if <-g.dialTurns; err != nil {
		c.postLoss(err)
		return
	}
	conn = wrapPeerConn(conn)
	r.Sockets.Add(1)
	defer r.Sockets.Add(-1)
	g.goroutines.Go(func() { c.writeLoop(conn) })
	g.goroutines.Go(func() {
		if c.post(c.uplink.connect) {
			c.readLoop(ctx, conn)
		}
	})
	<-ctx.Done()
	c.close()
	_ = conn.Close() // there is no use for an error here
}

// readLoop posts incoming data to the loop until the connection is closed or fails.
func (c *socketCarrier) readLoop(ctx context.Context, conn net.Conn) {
	buf := make([]byte, minSocketBuffer)
	for {
		n, err := conn.Read(buf)
		if n > 0 {
			if data := buf[:n]; !c.post(func() { c.uplink.receive(data) }) {
				return
			}
			select {
			case <-c.resume:
			case <-ctx.Done():
				return
			}
			if n == len(buf) && n < maxSocketBuffer {
				buf = make([]byte, maxSocketBuffer)
			}
		}
		if err != nil {
			c.postLoss(err)
			return
		}
	}
}

// writeLoop writes the queued bytes to conn until it is closed, is half-closed or fails.
func (c *socketCarrier) writeLoop(conn net.Conn) {
	var b []byte
	for {
		c.mu.Lock()
		for len(c.mu.out) == 0 && !c.mu.closed && !c.mu.ended {
			c.mu.wake.Wait()
		}
		if c.mu.closed || len(c.mu.out) == 0 {
			closed := c.mu.closed
			c.mu.Unlock()
			if !closed && !transport.EndWriting(conn) {
				c.postLoss(io.EOF)
			}
			return
		}
		if cap(b) > maxRetainedBuffer {
			b = nil
		}
		b, c.mu.out = c.mu.out, b[:0]
		c.mu.Unlock()
		if _, err := conn.Write(b); err != nil {
			c.postLoss(err)
			return
		}
	}
}

// resumeReading implements carrier.
func (c *socketCarrier) resumeReading() {
	select {
	case c.resume <- struct{}{}:
	default: // already signaled
	}
}

// send implements carrier.
func (c *socketCarrier) send(b []byte) {
	c.mu.Lock()
	c.mu.out = append(c.mu.out, b...)
	c.mu.wake.Signal()
	c.mu.Unlock()
}

// closeWrite implements carrier.
func (c *socketCarrier) closeWrite() {
	c.mu.Lock()
	c.mu.ended = true
	c.mu.wake.Signal()
	c.mu.Unlock()
}

// close implements carrier. Any goroutine may call it.
func (c *socketCarrier) close() {
	c.mu.Lock()
	c.mu.closed = true
	c.mu.wake.Signal()
	c.mu.Unlock()
	c.stop()
}
