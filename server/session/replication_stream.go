package session

import (
	"errors"
	"time"
)

// A Redis replica is a client that receives an endless stream and periodically acknowledges its offset. Unlike a feed,
// the stream is not a reply: the session keeps running the client's commands.

// Stream is an io.Writer for the replication stream to a Redis replica. Only one goroutine may use it.
type Stream struct {
	feed
	closed chan struct{}
}

// Follow turns the client into a Redis replica and runs send on a new goroutine to write its stream. The connection is
// closed when send returns. Writes fail once ends reports that the source is going away. Follow returns false, and does
// nothing, if the client is already a replica or there are too many replicas.
func (c Client) Follow(ends func() bool, send func(to *Stream) error) bool {
	s := c.s
	to := &Stream{feed{s: s, cancelled: func() bool { return false }, sourceEnding: ends}, make(chan struct{})}
	if s.listener.IsReplica() || !s.host.Workers.ReplicaStreams.TryGo(func() {
		err := send(to)
		s.loop.transport.Post(func() {
			if s.closed || s.conn.Closing() {
				return
			}
			s.host.Log.Warn("closing a Redis replica: its replication stream ended", "client", s.conn.ID(), "addr", s.clientAddr(), "error", err)
			s.conn.Close()
		})
	}) {
		return false
	}
	s.listener.ReplicaGone = to.closed
	return true
}

// Gone returns a channel that is closed when the replica disconnects.
func (x *Stream) Gone() <-chan struct{} { return x.closed }

// Heard returns the time at which data last arrived from the replica.
func (x *Stream) Heard() (at time.Time, err error) {
	err = x.runOnLoop(func() { at = x.s.conn.LastInteraction() })
	return at, err
}

// ErrGone reports that the replica has disconnected.
var ErrGone = errors.New("the replica has disconnected")
