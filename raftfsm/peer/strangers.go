package peer

import (
	"maps"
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
		counts := map[string]int{host: 1}
		for _, x := range s.list {
			counts[x.host]++
		}
		most := slices.Max(slices.Collect(maps.Values(counts)))
		i := slices.IndexFunc(s.list, func(x pendingHandshake) bool { return counts[x.host] == most }) // the oldest of the busiest hosts
		if i < 0 || most == counts[host] && now.Sub(s.list[i].acceptedAt) < slowHandshake {
			return c
		}
		evicted = s.list[i].conn
		s.list = slices.Delete(s.list, i, i+1)
	}
	s.list = append(s.list, pendingHandshake{c, host, now})
	return evicted
}

// remove unregisters a connection.
func (s *pendingHandshakes) remove(c net.Conn) {
	s.list = slices.DeleteFunc(s.list, func(x pendingHandshake) bool { return x.conn == c })
}
