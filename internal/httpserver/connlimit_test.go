package httpserver

import (
	"io"
	"net"
	"net/http"
	"testing"
)

// Idle connections must not accumulate or lock out a new request. Active requests must not be interrupted.
func TestIdleConnectionsAreDisplaced(t *testing.T) {
	t.Parallel()
	const limit = 4
	slow, begun := make(chan struct{}), make(chan struct{})
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(begun)
			<-slow
		}
		_, _ = io.WriteString(w, "served")
	})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := New(&http.Server{Handler: handler}, limit)
	s.Start(listener, func(err error) { t.Error(err) })
	defer s.Wait()
	defer s.Close()
	get := func(path string) string {
		response, err := http.Get("http://" + listener.Addr().String() + path)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil {
			return err.Error()
		}
		return string(body)
	}
	long := make(chan string)
	go func() { long <- get("/slow") }()
	<-begun
	var idle []net.Conn
	for range 5 * limit {
		c, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		idle = append(idle, c)
	}
	for _, c := range idle[:4*limit] {
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("an idle connection beyond the limit was not closed")
		}
	}
	if got := get("/"); got != "served" {
		t.Errorf("a new request got %q, want served", got)
	}
	close(slow)
	if got := <-long; got != "served" {
		t.Errorf("the active request got %q, want served", got)
	}
}
