// Package httpserver runs an http.Server with a limit on its connections, and owns their goroutines. http.Server.Close
// alone returns while handlers still run, and while a connection that was closed with an unread request lingers.
package httpserver

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// Unlimited is the limit of a server whose listener limits the connections.
const Unlimited = 0

// maxWait bounds Wait, because a handler's I/O on a stalled disk cannot be cancelled. It exceeds the half second for
// which net/http lets a connection linger.
const maxWait = 2 * time.Second

// Server serves HTTP on any number of listeners. Close and Wait do nothing on a nil Server.
type Server struct {
	http           *http.Server
	limiter        *connLimiter // nil if Unlimited
	cancelRequests context.CancelFunc
	accepting      sync.WaitGroup

	mu      lock.Leaf
	conns   int           // the connections that still have a goroutine
	drained chan struct{} // closed whenever conns is 0
}

// New returns a Server with the handler and the settings of config, whose BaseContext and ConnState it sets.
func New(config *http.Server, maxConns int) *Server {
	requests, cancel := context.WithCancel(context.Background())
	s := &Server{http: config, cancelRequests: cancel, drained: make(chan struct{})}
	close(s.drained)
	if maxConns != Unlimited {
		s.limiter = &connLimiter{limit: maxConns, open: map[net.Conn]trackedConn{}}
	}
	config.BaseContext = func(net.Listener) context.Context { return requests }
	config.ConnState = func(c net.Conn, state http.ConnState) {
		if s.limiter != nil {
			s.limiter.enforce(c, state)
		}
		s.count(state)
	}
	return s
}

// Start serves the listener in the background, until either is closed. It calls onFailure if the listener fails.
func (s *Server) Start(listener net.Listener, onFailure func(error)) {
	s.accepting.Go(func() {
		err := s.http.Serve(listener)
		if !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			onFailure(err)
		}
	})
}

// count updates the number of connections after one has entered the given state.
func (s *Server) count(state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch state {
	case http.StateNew:
		if s.conns == 0 {
			s.drained = make(chan struct{})
		}
		s.conns++
	case http.StateClosed, http.StateHijacked:
		s.conns--
		if s.conns == 0 {
			close(s.drained)
		}
	}
}

// Close closes the listeners and the connections, and cancels the requests. It does not wait for their handlers, so that
// the caller can first stop whatever they wait for.
func (s *Server) Close() {
	if s == nil {
		return
	}
	_ = s.http.Close() // only closes sockets
	s.cancelRequests()
	s.accepting.Wait()
}

// Wait waits for the goroutines of all connections, for at most maxWait. It is called after Close.
func (s *Server) Wait() {
	if s == nil {
		return
	}
	s.mu.Lock()
	drained := s.drained
	s.mu.Unlock()
	select {
	case <-drained:
	case <-time.After(maxWait):
	}
}
