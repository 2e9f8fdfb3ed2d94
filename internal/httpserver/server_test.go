package httpserver

import (
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pipeListener accepts the connections that are sent to it.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if c, open := <-l; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// serveRequest starts a server in simulated time, sends it the request, and returns once all goroutines are blocked.
func serveRequest(t *testing.T, request string, handler http.HandlerFunc) *Server {
	t.Helper()
	s := New(&http.Server{Handler: handler}, Unlimited)
	listener := make(pipeListener)
	s.Start(listener, func(err error) { t.Error(err) })
	client, server := net.Pipe()
	listener <- server
	if _, err := io.WriteString(client, request); err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = io.Copy(io.Discard, client) }()
	synctest.Wait()
	return s
}

const unfinishedUpload = "POST / HTTP/1.1\r\nHost: test\r\nContent-Length: 1000000\r\n\r\n"

// The bubble fails this test if the connection's goroutine outlives Wait.
func TestWaitOutlastsALingeringConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serveRequest(t, unfinishedUpload, func(http.ResponseWriter, *http.Request) {})
		began := time.Now()
		s.Close()
		s.Wait()
		if took := time.Since(began); took == 0 || took >= maxWait {
			t.Errorf("Wait took %v, want the time for which the connection lingers", took)
		}
	})
}

// net/http does not notice a closed connection before the handler has read the body.
func TestCloseCancelsARequestWithAnUnreadBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var returned atomic.Bool
		s := serveRequest(t, unfinishedUpload, func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			time.Sleep(time.Millisecond)
			returned.Store(true)
		})
		s.Close()
		s.Wait()
		if !returned.Load() {
			t.Error("the handler still runs after Wait")
		}
	})
}

func TestWaitAbandonsAStalledHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := make(chan struct{})
		defer close(stalled)
		s := serveRequest(t, "GET / HTTP/1.1\r\nHost: test\r\n\r\n", func(http.ResponseWriter, *http.Request) { <-stalled })
		began := time.Now()
		s.Close()
		s.Wait()
		if took := time.Since(began); took != maxWait {
			t.Errorf("Wait took %v, want %v", took, maxWait)
		}
	})
}
