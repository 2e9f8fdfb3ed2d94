// Package mux carries many byte streams, called channels, over one connection between two nodes, called a link. Only the
// node that has dialed the link opens channels.
//
// A link and its channels belong to an event loop: all methods and callbacks run on it. The frames of one iteration of the
// loop are sent with one write. A link.Wire does the blocking I/O.
//
// A frame has a header of eight bytes. Numbers are big-endian.
//
//	kind (1)   value (3)   channel (4)
//
//	open       the dialer begins a channel
//	data       value bytes follow
//	credit     the receiver has consumed value more bytes
//	hangUp     the sender will end the channel, but still has data for it
//	end        the sender has no more data, and continues to receive
//	close      the sender has no more data, and has forgotten the channel
//	ping       a heartbeat, a probe or its echo (probe.go), or the announcement of a budget for loans (loan.go)
//	borrowed   like data, but on a loan instead of the channel's credit; only to a peer that has announced a budget
//	repayment  the receiver has consumed or discarded value borrowed bytes
//	receipt    a signal that overtakes the channel's data, and that the receiver counts (signals.go)
//	waiver     stands for all further receipts
//	kill       like close, but the receiver discards its held input, and fails with ErrKilled
//
// Invariants:
//
//   - A channel has at most window bytes in each direction that the receiver has not consumed, plus its loan. The loans
//     of all channels are at most loanBudget. A link therefore never waits for a channel, and a slow channel stops no other.
//   - Channels take turns in pieces of at most maxPayload bytes while the link is congested.
//   - Bytes are delivered in order and at most once. Nothing is resent: when a link fails, all its channels fail.
//   - Heartbeats are sent and checked by the link's goroutines, so a busy event loop does not break a link.
package mux
