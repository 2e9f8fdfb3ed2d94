// Package dispatch decides what happens to the calls that one client's node forwards to the leader of one shard. A Stream is a
// state machine without sockets or timers: Stream.Step takes an Event, and returns the Actions that its owner must perform.
//
// # The life of a call
//
//	Submit     The call is queued. It is sent once the link is Ready, and fails if that takes too long.         stream.go
//	(sending)  Hidden commands precede it. Preamble.Encode counts their replies, and numbers the call.          wire.go
//	Reply      The leader's reply answers it. A refusal sends it again, on a new link.                          reply.go
//	Witnessed  The reply of a local witness answers it if that comes first.                                     early.go
//	Lost       It waits for the end of its ledger, and is then answered, sent again, or failed.                 settle.go, queue.go
//	Tick       A link to a former leader is given up, and unsent calls follow their keys to other shards.       link.go, stream.go
//	HungUp,    A blocked call is cancelled by half-closing the link.                                            blocked.go
//	Unblock
//
// The owner sends Tick periodically, and when the leader changes or a ledger ends. It turns the final Status of a call into the
// client's reply. A rerouted call is new to the owner, which may split it, or fail it if its keys are now in several shards.
//
// # Invariants
//
//   - A write that may have been applied is never sent again. The log can show that it was not (package ledger).
//   - A call is not sent again if a later write may have been applied, unless the leader has reported that they share no keys.
//     An unlogged message does not count as a write, so a repeated call can run after its delivery. Preventing that would cost
//     each message a round trip or a log entry, or fail the calls before it at every failover.
//   - A write overtakes a read only if the witness can answer that read (rule C5 of package ledger). If it fails to, the stream keeps its
//     link to the former leader.
//   - Sent calls precede unsent ones, and after a refusal nothing is sent until the link is replaced.
//   - Each call leaves the stream in exactly one action, or through Stream.Take.
package dispatch
