// Package link carries messages between nodes. It knows nothing of their contents.
//
// A Wire reads and writes one connection with two goroutines, so that neither a sender nor an event loop ever waits for a socket.
// All bytes that are appended while the writer is busy or has not run yet leave in one write.
//
// A Hub shares one such connection, a link, among all streams that its node opens to another node. A stream carries messages in both
// directions. A frame on a link has these fields:
//
//	length of the rest (3 bytes, big-endian)   the stream's number times 4, plus the kind (uvarint)   payload
//
//	heartbeat  has no payload
//	open       the dialer begins a stream; the payload is the service's number as a uvarint, and a greeting
//	message    the payload is a message
//	close      the sender has forgotten the stream
//
// Invariants:
//
//   - Messages are delivered in order and at most once. Nothing is resent: when a link fails, all its streams end.
//   - Messages are handled on the link's reader, so a handler must not block.
//   - A link fails if more than maxBacklog bytes wait for its socket. Senders of large messages check Stream.Backlog first.
//   - Heartbeats are sent and checked without the help of the owner, so a busy event loop does not break a connection.
package link
