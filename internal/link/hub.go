package link

import (
	"context"
	"encoding/binary"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// HubOptions configures a Hub.
type HubOptions struct {
	// Dial connects to a node, whose hub serves the connection. It must end when ctx does.
	Dial func(ctx context.Context, node, address string) (net.Conn, error)
	// CheckInterval is that of the links' wires.
	CheckInterval time.Duration
}

// Receiver handles a message, which it must not retain.
type Receiver func(message []byte)

// Hub has the links of a node. It is safe for concurrent use.
type Hub struct {
	opts       HubOptions
	listener   net.Listener // nil without Serve
	goroutines sync.WaitGroup

	mu struct {
		lock.Leaf // also guards the streams of each link
		closed    bool
		links     map[*link]struct{}
		dialed    map[string]*link         // by node; each has a stream
		dialing   map[string]chan struct{} // by node; closed when the attempt has ended
		services  map[uint32]*service
	}
}

type service struct {
	accept func(s *Stream, greeting []byte) Receiver
	calls  sync.WaitGroup // of accept
}

// NewHub returns a hub without links.
func NewHub(opts HubOptions) *Hub {
	h := &Hub{opts: opts}
	h.mu.links, h.mu.dialed = map[*link]struct{}{}, map[string]*link{}
	h.mu.dialing, h.mu.services = map[string]chan struct{}{}, map[uint32]*service{}
	return h
}

// Listen passes the streams that other nodes open to a service to accept, which must not block or retain the greeting. It is not
// called after stop has returned.
func (h *Hub) Listen(number uint32, accept func(s *Stream, greeting []byte) Receiver) (stop func()) {
	s := &service{accept: accept}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.services[number] = s
	return func() {
		h.mu.Lock()
		if h.mu.services[number] == s {
			delete(h.mu.services, number)
		}
		h.mu.Unlock()
		s.calls.Wait()
	}
}

// Serve serves the links that other nodes dial. Close closes the listener.
func (h *Hub) Serve(l net.Listener) {
	h.listener = l
	h.goroutines.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			h.Adopt(conn)
		}
	})
}

// Adopt serves a link that another node has dialed.
func (h *Hub) Adopt(conn net.Conn) { h.start(newLink(h, conn, "")) }

// start serves a link. If the hub is closed, it closes the connection and returns false.
func (h *Hub) start(k *link) bool {
	h.mu.Lock()
	closed := h.mu.closed
	if !closed {
		h.mu.links[k] = struct{}{}
		if h.goroutines.Add(1); k.node != "" {
			h.mu.dialed[k.node] = k
		}
	}
	h.mu.Unlock()
	if closed {
		_ = k.wire.conn.Close() // never used
		return false
	}
	defer h.goroutines.Done()
	k.wire.Start()
	return true
}

// Open begins a stream to a service of another node, and dials that unless it has a link already. The stream ends if the node lacks
// the service. accept returns the receiver of its messages, and must not block.
func (h *Hub) Open(ctx context.Context, node, address string, service uint32, greeting []byte, accept func(*Stream) Receiver) (*Stream, error) {
	s, err := h.newStream(ctx, node, address)
	if err != nil {
		return nil, err
	}
	s.setReceiver(accept(s))
	s.sendFrame(frameOpen, func(b []byte) []byte { return append(binary.AppendUvarint(b, uint64(service)), greeting...) })
	return s, nil
}

// newStream adds a stream to the link to a node. Only one caller at a time dials that.
func (h *Hub) newStream(ctx context.Context, node, address string) (*Stream, error) {
	for {
		h.mu.Lock()
		k, other, closed := h.mu.dialed[node], h.mu.dialing[node], h.mu.closed
		var s *Stream
		switch {
		case closed:
		case k != nil:
			k.lastID++
			s = k.addStreamLocked(k.lastID)
		case other == nil:
			h.mu.dialing[node] = make(chan struct{})
		}
		h.mu.Unlock()
		switch {
		case closed:
			return nil, ErrClosed
		case s != nil:
			return s, nil
		case other == nil:
			return h.dial(ctx, node, address)
		}
		select {
		case <-other:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// dial opens a link, and returns its first stream.
func (h *Hub) dial(ctx context.Context, node, address string) (*Stream, error) {
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		close(h.mu.dialing[node])
		delete(h.mu.dialing, node)
	}()
	conn, err := h.opts.Dial(ctx, node, address)
	if err != nil {
		return nil, err
	}
	k := newLink(h, conn, node)
	s := k.addStreamLocked(0) // no other goroutine knows the link yet
	if !h.start(k) {
		return nil, ErrClosed
	}
	return s, nil
}

// Close sends the remaining messages, for a limited time, and closes all links.
func (h *Hub) Close() {
	if h.listener != nil {
		_ = h.listener.Close() // there is no use for an error
	}
	h.mu.Lock()
	h.mu.closed = true
	links := slices.Collect(maps.Keys(h.mu.links))
	h.mu.Unlock()
	for _, k := range links {
		k.wire.ShutDown()
	}
	h.goroutines.Wait()
}
