package main

import (
	"context"
	"io"
	"net"
	"slices"
	"strconv"
	"time"
)

// relay is a TCP proxy to a local port that delays data in both directions, to simulate network latency.
type relay struct {
	listener net.Listener
	to       string
	delay    time.Duration
	ctx      context.Context
	cancel   context.CancelFunc
}

// delayedChunk is data that a relay has read but not yet forwarded.
type delayedChunk struct {
	bytes []byte
	due   time.Time
}

// maxDelayedChunks limits the chunks queued in each direction of a connection.
const maxDelayedChunks = 1024

func startRelay(ctx context.Context, port int, delay time.Duration) (*relay, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &relay{listener: listener, to: net.JoinHostPort("127.0.0.1", strconv.Itoa(port)), delay: delay}
	r.ctx, r.cancel = context.WithCancel(ctx)
	go r.serve()
	return r, nil
}

func (r *relay) port() int { return r.listener.Addr().(*net.TCPAddr).Port }

// close closes the relay and its connections.
func (r *relay) close() {
	r.cancel()
	_ = r.listener.Close() // stops serve
}

func (r *relay) serve() {
	for {
		near, err := r.listener.Accept()
		if err != nil {
			return
		}
		go r.proxy(near)
	}
}

// proxy relays one connection until either side closes it.
func (r *relay) proxy(near net.Conn) {
	defer near.Close()
	far, err := net.DialTimeout("tcp", r.to, requestTimeout)
	if err != nil {
		return // the node is down, which its peer sees as a closed connection
	}
	defer far.Close()
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	ended := make(chan struct{}, 2)
	for _, way := range [][2]net.Conn{{near, far}, {far, near}} {
		chunks := make(chan delayedChunk, maxDelayedChunks)
		go r.receive(ctx, way[0], chunks)
		go func() {
			defer func() { ended <- struct{}{} }()
			forward(way[1], chunks)
		}()
	}
	select {
	case <-ended:
	case <-ctx.Done():
	}
}

func (r *relay) receive(ctx context.Context, from io.Reader, chunks chan<- delayedChunk) {
	defer close(chunks)
	b := make([]byte, 64<<10)
	for {
		n, err := from.Read(b)
		if n > 0 {
			select {
			case chunks <- delayedChunk{slices.Clone(b[:n]), time.Now().Add(r.delay)}:
			case <-ctx.Done():
				return
			}
		}
		if err != nil {
			return
		}
	}
}

func forward(to io.Writer, chunks <-chan delayedChunk) {
	for a := range chunks {
		sleepExactly(time.Until(a.due))
		if _, err := to.Write(a.bytes); err != nil {
			return
		}
	}
}
