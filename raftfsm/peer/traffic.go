package peer

import (
	"io"
	"sync/atomic"
)

// Traffic holds an endpoint's statistics.
type Traffic struct {
	In, Out     int64 // bytes of Raft messages and snapshots, after compression, excluding TLS overhead
	Snapshots   int64 // snapshot connections that this node has dialed
	Connections int   // currently open connections of any kind
}

type traffic struct{ in, out, snapshots atomic.Int64 }

// Traffic returns the statistics since the endpoint was opened or ResetTraffic was last called.
func (e *Endpoint) Traffic() Traffic {
	t := Traffic{In: e.traffic.in.Load(), Out: e.traffic.out.Load(), Snapshots: e.traffic.snapshots.Load()}
	e.mu.Lock()
	defer e.mu.Unlock()
	t.Connections = len(e.mu.conns)
	return t
}

// ResetTraffic sets the byte and snapshot counters to zero.
func (e *Endpoint) ResetTraffic() {
	e.traffic.in.Store(0)
	e.traffic.out.Store(0)
	e.traffic.snapshots.Store(0)
}

// isReplication reports whether the service carries Raft messages or snapshots.
func (s Service) isReplication() bool {
	return s.Kind == Raft || s.Kind == Streams || s.Kind == Snapshot
}

// countedConn counts the bytes that pass a connection.
type countedConn struct {
	io.ReadWriter
	traffic *traffic
}

func (c countedConn) Read(b []byte) (n int, err error) {
	n, err = c.ReadWriter.Read(b)
	c.traffic.in.Add(int64(n))
	return n, err
}

func (c countedConn) Write(b []byte) (n int, err error) {
	n, err = c.ReadWriter.Write(b)
	c.traffic.out.Add(int64(n))
	return n, err
}
