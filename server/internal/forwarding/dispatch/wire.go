package dispatch

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/internal/replyio"
)

// A link carries ordinary RESP in both directions. Each command has one reply, and only the reply to a call's last command is
// its own. Both ends count the commands that follow LedgerStream, so a call needs no ID on the wire.

// The hidden commands that may precede a call.
const (
	// LedgerCommand has these forms in a preamble:
	//
	//	LARDER.LEDGER STREAM id term stream   makes the session's further commands calls of that stream, or of none for the ID 0
	//	LARDER.LEDGER MESSAGE id              gives the next command or transaction the message ID of its first attempt
	//	LARDER.LEDGER READS reads             adds reads to the tag of the next logged call, for a witness on a third node
	//	LARDER.LEDGER AWAIT                   holds the next write until a receipt has confirmed all earlier replies
	LedgerCommand = "LARDER.LEDGER"
	LedgerStream  = "STREAM"
	LedgerMessage = "MESSAGE"
	LedgerReads   = "READS"
	LedgerAwait   = "AWAIT"

	// VouchCommand applies to the session's further calls. It states that the sender's replica was still in the term when each of them
	// had arrived, which spares the leader a confirmation (rule Q4 of package reads). The term 0 withdraws that:
	//
	//	LARDER.VOUCH shard term node
	VouchCommand = "LARDER.VOUCH"

	// TicketCommand has one argument: the origin.TicketHeader of the next pop.
	TicketCommand = "LARDER.TICKET"

	// ReceivedCommand has one argument: the encoded tickets of pops whose replies the client has. Its next write confirms them. It
	// needs command.ConfirmedPopsLevel.
	ReceivedCommand = "LARDER.RECEIVED"

	// ReadsCommand with BEGIN makes the leader collect the keys that scripts read. END, which is a hidden call, returns them,
	// or null if they are not all known.
	ReadsCommand = "LARDER.READS"

	// PartCommand precedes a part of a split command or transaction, or a call that a node forwards to itself. The leader
	// neither counts it nor shows it to monitors:
	//
	//	LARDER.PART                 the part has some of the keys
	//	LARDER.PART SHARD           the part is for this shard, whichever slots it owns
	//	LARDER.PART SHARD digest    the part covers the shard's slots, which must have this digest
	//
	// The digests of all parts come from one slot map, so the parts cover each slot exactly once, or one of them is refused.
	PartCommand = "LARDER.PART"
)

// PartHeader holds the arguments of PartCommand.
type PartHeader struct {
	ForShard, Covers bool
	Digest           uint64
}

// Vouch holds the arguments of VouchCommand.
type Vouch struct {
	Shard uint32
	Term  uint64
	Node  string
}

// StreamName holds the arguments of LedgerStream. The zero value names no stream.
type StreamName struct{ Ledger, Term, Stream uint64 }

// Position is the state that both ends of a link share.
type Position struct {
	Stream  StreamName // as last named to the leader's session
	LastSeq uint64     // of the last command that was sent in Stream
}

// Preamble lists the hidden commands before a call, in the order in which they are sent. A zero field sends nothing.
type Preamble struct {
	stream        StreamName // of the call; it is sent if it has changed
	witnessReads  []byte
	awaitsReceipt bool
	Client        [][]byte // the command that describes the client
	Vouch         *Vouch
	Scripts       []string // sources for SCRIPT LOAD
	Ticket        []byte
	Received      []byte
	Reads         bool
	messageID     uint64
	Part          *PartHeader
}

// Encode returns the hidden commands, and the number of replies that precede the call's own. It numbers the call, whose request
// has leading commands before its last one, and advances at. seq is 0 outside a stream.
func (p *Preamble) Encode(at *Position, leading int) (b []byte, skip int, seq uint64) {
	var w commandWriter
	if p.stream != at.Stream {
		w.add(LedgerCommand, LedgerStream, decimal(p.stream.Ledger), decimal(p.stream.Term), decimal(p.stream.Stream))
		*at = Position{Stream: p.stream}
	}
	unnumbered := w.count
	if p.witnessReads != nil {
		w.add(LedgerCommand, LedgerReads, string(p.witnessReads))
	}
	if p.awaitsReceipt {
		w.add(LedgerCommand, LedgerAwait)
	}
	if p.Client != nil {
		w.addEncoded(p.Client)
	}
	if v := p.Vouch; v != nil {
		w.add(VouchCommand, decimal(uint64(v.Shard)), decimal(v.Term), v.Node)
	}
	for _, source := range p.Scripts {
		w.add("SCRIPT", "LOAD", source)
	}
	if p.Ticket != nil {
		w.add(TicketCommand, string(p.Ticket))
	}
	if p.Received != nil {
		w.add(ReceivedCommand, string(p.Received))
	}
	if p.Reads {
		w.add(ReadsCommand, "BEGIN")
	}
	if p.messageID != 0 {
		w.add(LedgerCommand, LedgerMessage, decimal(p.messageID))
	}
	switch h := p.Part; {
	case h == nil:
	case h.Covers:
		w.add(PartCommand, "SHARD", decimal(h.Digest))
	case h.ForShard:
		w.add(PartCommand, "SHARD")
	default:
		w.add(PartCommand)
	}
	skip = w.count + leading
	if at.Stream.Ledger != 0 {
		at.LastSeq += uint64(skip-unnumbered) + 1
	}
	return w.bytes, skip, at.LastSeq
}

// messageID returns the ID that the leader gives to the first message of a numbered call.
func (n StreamName) messageID(c *Call) uint64 {
	return calltag.ID{Ledger: n.Ledger, Stream: n.Stream, Seq: c.Seq}.MessageID(c.Effect == Message && !c.isTransaction())
}

// commandWriter encodes and counts commands.
type commandWriter struct {
	bytes []byte
	count int
}

func (w *commandWriter) add(args ...string) {
	w.bytes = replyio.AppendCommand(w.bytes, args...)
	w.count++
}

func (w *commandWriter) addEncoded(args [][]byte) {
	w.bytes = replyio.AppendCommand(w.bytes, args...)
	w.count++
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// The leader's special replies. No command's reply starts like one of them.
const (
	// NotLeaderReply means that the call has not run, and that the leader's session will run no further ones.
	NotLeaderReply = "!9\r\nNOTLEADER\r\n"
	// MovedReply is like NotLeaderReply, but also tells that no later call on the same keys has run. The call can therefore be
	// resent even if calls on other keys have succeeded after it.
	MovedReply = "!5\r\nMOVED\r\n"
	// LeftReply means that a blocked session is closing because of a half-close or CLIENT KILL. The call has had no effect, and
	// later ones have not run.
	LeftReply = "!4\r\nLEFT\r\n"
	// UnknownReply means that the leader does not know the outcome of a traced call.
	UnknownReply = "!7\r\nUNKNOWN\r\n"
	// ReceiptRequest may stand between any two replies. It asks for a receipt, which shows that the earlier ones have arrived. A link
	// carries no other push message.
	ReceiptRequest = ">1\r\n+RECEIPT\r\n"

	waitingTag = "WAITING "
)

// WaitingNotice returns the notice that precedes the reply of a blocked XREAD, with the stream IDs after which it waits. Only
// nodes that use shared links get it.
func WaitingNotice(ids [][]byte) []byte {
	text := waitingTag + string(bytes.Join(ids, []byte(" ")))
	return fmt.Appendf(nil, "!%d\r\n%s\r\n", len(text), text)
}

// WaitingIDs returns the IDs in a WaitingNotice.
func WaitingIDs(notice []byte) [][]byte {
	_, ids, _ := bytes.Cut(notice, []byte(waitingTag))
	return bytes.Fields(ids)
}

// Class is the meaning of a reply for the stream.
type Class uint8

const (
	Ordinary       Class = iota
	NotLeader            // NotLeaderReply
	Moved                // MovedReply
	Left                 // LeftReply
	UnknownOutcome       // UnknownReply
	Waiting              // WaitingNotice
	UnknownError         // the error for an untraced write whose outcome is unknown
)

// classifiedBytes is the length of the prefix by which Classify recognizes an error.
const classifiedBytes = 128

// mayBeSpecial reports whether a reply that starts with the given byte may be other than Ordinary.
func mayBeSpecial(first byte) bool { return first == '!' || first == '-' }

// Classify names a reply. Of an error, the first classifiedBytes suffice.
func Classify(reply []byte) Class {
	if len(reply) == 0 || !mayBeSpecial(reply[0]) {
		return Ordinary
	}
	switch string(reply) {
	case NotLeaderReply:
		return NotLeader
	case MovedReply:
		return Moved
	case LeftReply:
		return Left
	case UnknownReply:
		return UnknownOutcome
	}
	switch _, text, _ := bytes.Cut(reply, []byte("\r\n")); {
	case reply[0] == '!' && bytes.HasPrefix(text, []byte(waitingTag)):
		return Waiting
	case bytes.HasPrefix(reply, []byte("-INDETERMINATE ")):
		return UnknownError
	}
	return Ordinary
}
