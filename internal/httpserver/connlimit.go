package httpserver

import (
	"crypto/tls"
	"net"
	"net/http"

	"github.com/larder-db/larder/internal/lock"
)

// connLimiter limits the connections to an HTTP port, since each one uses a file descriptor. A connection over the
// limit displaces the one that has been idle longest, so that idle connections cannot lock clients out.
type connLimiter struct {
	lock.Leaf
	limit    int
	sequence uint64 // incremented at each state change
	open     map[net.Conn]trackedConn
}

type trackedConn struct {
	idle  bool   // waiting for a request
	since uint64 // connLimiter.sequence at its last state change
}

// enforce records a connection's new state, and closes a connection if the limit is exceeded.
func (v *connLimiter) enforce(c net.Conn, state http.ConnState) {
	victim := v.track(c, state)
	if t, ok := victim.(*tls.Conn); ok {
		victim = t.NetConn() // closing TLS writes an alert, which may block the accepting goroutine
	}
	if victim != nil {
		_ = victim.Close()
	}
}

// track records a connection's new state. If the limit is exceeded, it returns the connection to close: the one that
// has been idle longest, or c if no other is idle. Otherwise it returns nil.
func (v *connLimiter) track(c net.Conn, state http.ConnState) (victim net.Conn) {
	v.Lock()
	defer v.Unlock()
	if _, known := v.open[c]; !known && state != http.StateNew {
		return nil // already closed by the limiter
	}
	v.sequence++
	switch state {
	case http.StateClosed, http.StateHijacked:
		delete(v.open, c)
		return nil
	}
	v.open[c] = trackedConn{state != http.StateActive, v.sequence}
	if len(v.open) <= v.limit {
		return nil
	}
	victim = c
	oldest := v.sequence
	for other, is := range v.open {
		if is.idle && is.since < oldest {
			victim, oldest = other, is.since
		}
	}
	delete(v.open, victim)
	return victim
}
