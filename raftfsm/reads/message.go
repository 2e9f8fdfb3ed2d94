package reads

import (
	"math"
	"time"

	"github.com/larder-db/larder/internal/varint"
)

// Kind is the type of a Message. Receivers ignore unknown kinds.
type Kind uint8

// The kinds of messages, with the fields that they use.
const (
	// From the follower:
	Request Kind = 2 // ID, Term, Flags
	Return  Kind = 3 // the follower has dropped its lease, and ignores the grants for all earlier requests
	Usage   Kind = 4 // Data reports the keys that were read
	Echo    Kind = 5 // the ID of a Probe, the follower's Term, and its Progress: Applied in Index, and Begun in Commit

	Subscribe Kind = 10 // asks for Releases

	// From the leader:
	Reply  Kind = 6 // ID, Flags, Index, Commit, Clock, and for a grant Lease and Floor; Index is 0 in a refusal
	Commit Kind = 7 // Commit
	Recall Kind = 8 // asks for a Return
	Probe  Kind = 9 // ID; asks for an Echo

	Release Kind = 11 // the leader has stored its log up to Commit
	Uses    Kind = 12 // Data reports the keys that were read on any replica
)

// Flags of a Request.
const (
	Vouches    = 1 << iota // the sender's vote counts in an ordinary election
	WantsLease             // the sender asks for a lease, or for its renewal
)

// CoversWrites is the flag of a Reply that sets Proof.CoversWrites.
const CoversWrites = 1

// Message is a message on the stream between a follower and its leader. It is encoded as one uvarint for each number, in
// the order of the fields, followed by Data.
type Message struct {
	Kind   Kind
	ID     uint64
	Term   uint64
	Flags  uint64
	Index  uint64        // the read index
	Commit uint64        // the index up to which the follower may apply entries
	Floor  uint64        // the entry that the follower needs before it uses the lease
	Clock  int64         // the shard's time in milliseconds
	Lease  time.Duration // by the leader's clock
	Data   []byte
}

// MaxData limits the length of Message.Data.
const MaxData = 1 << 20

// Append appends the encoded message to b.
func (m Message) Append(b []byte) []byte {
	b = varint.Append(b, uint64(m.Kind), m.ID, m.Term, m.Flags, m.Index, m.Commit, m.Floor, uint64(m.Clock), uint64(m.Lease))
	return append(b, m.Data...)
}

// ParseMessage decodes a message, which does not refer to b. ok is false if that is malformed.
func ParseMessage(b []byte) (m Message, ok bool) {
	d := varint.Decoder{Rest: b}
	var n [9]uint64
	for i := range n {
		n[i] = d.Uvarint()
	}
	m = Message{Kind(n[0]), n[1], n[2], n[3], n[4], n[5], n[6], int64(n[7]), time.Duration(n[8]), append([]byte(nil), d.Rest...)}
	return m, !d.Failed && n[0] <= math.MaxUint8 && len(m.Data) <= MaxData
}
