// Package calltag describes the calls in a log entry, so that other replicas can produce their replies and messages if the
// leader fails. Tags change no data: backups, standbys and replays ignore them. server/internal/forwarding/ledger has the rules.
//
// Tags are stored in the extension of an entry (engine/entry.go), which is a list of fields. Readers skip unknown fields.
// Numbers are uvarints unless a size is given, and bytes are preceded by their length.
//
//	field     kind, bytes
//	kind 1    tags, in the order of their commands
//	kind 2    the ID of a ledger that ends with this entry (8 bytes)
//	kind 3    the index of a tag in the preceding field of kind 1, and its Reads
//	kind 4    a verdict (engine/verdict), which is not a tag
//
//	tag       commands since the previous tag, flags
//	          with flagNewLedger: ledger (8 bytes); otherwise that of the previous tag
//	          with flagTraced:    stream, sequence number
//	          with flagEarlier:   bytes: for each reply, its sequence number and bytes
//	          with flagPublishes: message ID (8 bytes), count; for each message, 1 for a shard channel or 0, and two bytes
package calltag

import (
	"encoding/binary"

	"github.com/larder-db/larder/internal/varint"
)

// Level is the feature level from which entries may have tags.
const Level = 10

// ReadsLevel is the feature level from which tags may have Reads.
const ReadsLevel = 12

// ID identifies one attempt at a forwarded call.
type ID struct {
	Ledger uint64 // random; 0 if no ledger traces the call
	Stream uint64 // the client's channel to the leader, among those of the ledger
	Seq    uint64 // the position among the stream's commands, starting at 1
}

// Tag describes a logged command.
type Tag struct {
	ID
	Command int    // index among the entry's commands; set by the entry's batch
	Term    uint64 // the only term in which a traced call may be logged; not stored

	RESP3   bool
	Blocked bool  // the command serves a blocked client, who keeps waiting if it finds nothing
	Form    uint8 // of a blocking command's reply; see command.Wanted.Form

	// Earlier has replies that the leader has given to earlier calls of the stream without logging them; see AppendReply.
	Earlier []byte
	// Reads has earlier calls of the stream that change nothing, and that its witness runs before the command; see ledger.Read.
	Reads []byte

	// MessageID identifies the first message that the command publishes. Each further one has the next ID. It is 0 if the
	// command publishes nothing.
	MessageID uint64
	// Messages are those of a transaction's PUBLISH commands. They follow the messages of its scripts.
	Messages []Message
}

// Message is a pub/sub message.
type Message struct {
	Shard         bool // Channel is a shard channel
	Channel, Text []byte
}

// BareMessage is set in the ID of a message that is published by a command of its own, outside the log.
const BareMessage = 1 << 63

// NewMessageID returns a message ID for a number that is unique in the cluster.
func NewMessageID(unique uint64, bare bool) uint64 {
	id := unique>>3 | 1<<62 // adding the number of a call's messages changes neither flag
	if bare {
		id |= BareMessage
	}
	return id
}

// MessageID returns the ID of the call's first message, which the forwarding node and the leader both compute.
func (id ID) MessageID(bare bool) uint64 {
	return NewMessageID(mix(mix(id.Ledger^id.Stream)^id.Seq), bare)
}

// mix is a bijection in which each input bit affects all output bits.
func mix(x uint64) uint64 {
	x = (x ^ x>>32) * 0xd6e8feb86659fd93
	x = (x ^ x>>32) * 0xd6e8feb86659fd93
	return x ^ x>>32
}

// AppendReply appends the reply to a call to a value for Tag.Earlier.
func AppendReply(earlier []byte, seq uint64, reply []byte) []byte {
	return varint.AppendBytes(binary.AppendUvarint(earlier, seq), reply)
}

// NextReply decodes the first reply in a value of Tag.Earlier, and returns the remaining bytes. seq is 0 if there is none.
func NextReply(earlier []byte) (seq uint64, reply, rest []byte) {
	d := varint.Decoder{Rest: earlier}
	seq, reply = d.Uvarint(), d.Bytes()
	if d.Failed {
		return 0, nil, nil
	}
	return seq, reply, d.Rest
}

// SizeBound returns an upper bound on the bytes that the tag adds to an extension.
func (t *Tag) SizeBound() int {
	size := 2*8 + 6*binary.MaxVarintLen64 + len(t.Earlier)
	if len(t.Reads) > 0 {
		size += 1 + 2*binary.MaxVarintLen64 + len(t.Reads)
	}
	for _, m := range t.Messages {
		size += 1 + 2*binary.MaxVarintLen64 + len(m.Channel) + len(m.Text)
	}
	return size
}
