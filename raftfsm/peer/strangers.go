package peer

import (
	"net"
	"slices"
	"time"
)

// pendingHandshakes tracks the accepted connections that are not authenticated yet, oldest first. At the limit, a
// connection from the host with the most is evicted, so a host that floods the endpoint displaces only itself. If that
// host has no more connections than the newcomer's would have, only a slow handshake is evicted, so that a burst from
// legitimate nodes does not abort handshakes in progress.
type pendingHandshakes struct {
	limit int
	list  []pendingHandshake
}

type pendingHandshake struct {
	conn       net.Conn
	host       string
	acceptedAt time.Time
}

// slowHandshake is longer than a legitimate handshake takes.
const slowHandshake = 500 * time.Millisecond

// add registers a connection. If the limit is reached, it returns a connection that the caller must close, which is
// either an evicted one or c itself.
func (s *pendingHandshakes) add(c net.Conn, now time.Time) (evicted net.Conn) {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	if len(s.list) >= s.limit {
		i := s.evictionCandidate(host)
		if i < 0 || s.countFrom(s.list[i].host) <= s.countFrom(host)+1 && now.Sub(s.list[i].acceptedAt) < slowHandshake {
			return c
		}
		evicted = s.list[i].conn
		s.list = slices.Delete(s.list, i, i+1)
	}
	s.list = append(s.list, pendingHandshake{c, host, now})
	return evicted
}

// countFrom returns the number of pending connections from a host.
func (s *pendingHandshakes) countFrom(host string) (n int) {
	for _, x := range s.list {
		if x.host == host {
			n++
		}
	}
	return n
}

// evictionCandidate returns the index of the oldest connection from the hosts with the most connections, counting one
// extra for newHost. It returns -1 if there is none.
func (s *pendingHandshakes) evictionCandidate(newHost string) (at int) {
	counts := map[string]int{newHost: 1}
	for _, x := range s.list {
		counts[x.host]++
	}
	most := 0
	for _, n := range counts {
		most = max(most, n)
	}
	return slices.IndexFunc(s.list, func(x pendingHandshake) bool { return counts[x.host] == most })
}

// remove unregisters a connection.
func (s *pendingHandshakes) remove(c net.Conn) {
	s.list = slices.DeleteFunc(s.list, func(x pendingHandshake) bool { return x.conn == c })
}
