// Package ledger lets the log settle the forwarded calls whose replies are lost with a leader or a link, so that each runs
// exactly once.
//
// An event loop that forwards calls opens a ledger at a witness: a replica of the shard that does not lead. That is the loop's
// own node if it has a replica. Each client's channel to the leader is a stream of the ledger. The leader tags each call that it
// logs with its ledger, stream and sequence number (internal/calltag), and replies as usual. When the witness applies a call
// whose reply the client's node has not confirmed yet, it produces the reply too, and keeps it.
//
//	C1  Every logged call of a stream has a tag.
//	C2  A call is valid only in the ledger's term. The leader checks that against the entry's own term (raftfsm/batch_term.go).
//	C3  The ledger closes when the witness applies an entry of a later term. A new leader logs one at once.
//	C4  The ledger also closes when the witness applies its end, which the client's node requests if a link breaks. The leader
//	    logs no call of the ledger after that entry.
//
// No call of a closed ledger can take effect any more. An unconfirmed call without a kept reply has therefore had none, and is
// sent again. A ledger is lost instead if its witness skips entries or closes, and then knows no outcome.
//
// A witness often applies a call before the leader's reply arrives (rule W1 of package reads). The client's node may then use the kept
// reply at once (early.go).
//
// A call that is not logged cannot be sent again once a later write of its client has taken effect. Therefore:
//
//	C5  A write is logged only if each earlier reply of its stream has reached the client's node, or the witness can produce it.
//
// The witness runs a read directly before that write, over a view if it is long or cold (captured.go). It gets the read from its own
// node (Stream.AddRead), or from the write's tag (calltag.Tag.Reads). The tag can also have short replies (calltag.Tag.Earlier). In all
// other cases the write waits (server/internal/forwarding/origin/stream.go).
//
// Replicas also keep the messages of logged calls for a second, and a new leader publishes them again (messages.go).
package ledger
