package origin

import (
	"strconv"

	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
)

// AcceptHeader runs a command that describes the following ones. isHeader is false for any other command. A header is answered with
// OK if it is valid, and otherwise ends the connection.
func (c *Client) AcceptHeader(args [][]byte) (isHeader, isValid bool) {
	switch name := string(args[0]); {
	case name == dispatch.LedgerCommand && len(args) > 1:
		return c.acceptLedger(string(args[1]), args[2:])
	case !c.introduced:
	case name == dispatch.VouchCommand:
		return true, c.acceptVouch(args[1:])
	case name == dispatch.PartCommand:
		c.part = &dispatch.PartHeader{ForShard: len(args) > 1, Covers: len(args) > 2}
		if c.part.Covers {
			c.part.Digest, _ = strconv.ParseUint(string(args[2]), 10, 64) // a malformed digest matches no slots
		}
		return true, true
	case name == dispatch.TicketCommand:
		c.ticket, c.hasTicket = parseTicketHeader(args[len(args)-1])
		return true, c.hasTicket
	}
	return false, false
}

func (c *Client) acceptLedger(action string, args [][]byte) (isHeader, isValid bool) {
	switch action {
	case dispatch.LedgerStream:
		st := &Stream{client: c}
		isValid = dispatch.ParseNumbers(args, &st.ledger, &st.term, &st.id)
		c.stream = nil
		if st.ledger != 0 {
			c.stream = st
		}
	case dispatch.LedgerMessage:
		isValid = dispatch.ParseNumbers(args, &c.messageID)
	case dispatch.LedgerReads:
		if isValid = len(args) == 1 && c.stream != nil; isValid {
			c.stream.TagReads(args[0])
		}
	case dispatch.LedgerAwait:
		if isValid = len(args) == 0 && c.stream != nil; isValid {
			c.stream.RequireReceipt()
		}
	default:
		return false, false
	}
	return true, isValid
}

func (c *Client) acceptVouch(args [][]byte) (isValid bool) {
	var shard, term uint64
	if len(args) != 3 || !dispatch.ParseNumbers(args[:2], &shard, &term) || uint64(uint32(shard)) != shard {
		return false
	}
	c.vouch = dispatch.Vouch{Shard: uint32(shard), Term: term, Node: string(args[2])}
	return true
}

// Vouch returns the vouch for the current command, which is zero without one. c may be nil.
func (c *Client) Vouch() dispatch.Vouch {
	if c == nil {
		return dispatch.Vouch{}
	}
	return c.vouch
}

// Number gives a command, which may be a header, its position in the current stream. st is nil if there is none.
func (c *Client) Number() (st *Stream, seq uint64) {
	if c.stream == nil {
		return nil, 0
	}
	c.stream.lastSeq++
	return c.stream, c.stream.lastSeq
}

// TakePart returns the header of a command that is a part of a split one, or else nil. isLast is false for the commands of a
// transaction before its EXEC, which share the header.
func (c *Client) TakePart(isLast bool) *dispatch.PartHeader {
	part := c.part
	if isLast {
		c.part = nil
	}
	return part
}

// TakeMessageID returns the ID for the messages of a command or transaction, or 0.
func (c *Client) TakeMessageID() (id uint64) {
	id, c.messageID = c.messageID, 0
	return id
}

// TakeTicket returns the header of a pop, and reports whether it has one.
func (c *Client) TakeTicket() (h TicketHeader, ok bool) {
	ok, c.hasTicket = c.hasTicket, false
	return c.ticket, ok
}
