package session

import (
	"bytes"
	"strconv"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

// A reply that fits into no spool is replaced by an error, after its command has run. A pop that is not covered would then lose
// its elements. If that can happen, it is logged with keyspace.Ticket.AtMostOnce, and they return to their key after that error.
//
// It can happen if the client's node or the leader has less than ampleReplyRoom, or if the elements may exceed half of that. Other
// pops pay for no ticket.
//
// The elements of a script or a transaction cannot return, because its other writes may have copied or counted them. Its reply
// overdraws the spool instead.

const (
	// ampleReplyRoom is twice the default limit on an element, in bytes.
	ampleReplyRoom = 1 << 30
	// maxUnweighedPop is the count above which a pop from a cold key may exceed half of ampleReplyRoom. It assumes elements of 1 MB.
	maxUnweighedPop = 512
)

// isShortOfReplyRoom reports whether the spool's file has less than ampleReplyRoom left.
func (h *Host) isShortOfReplyRoom() bool {
	belowLimit := h.Config.Load().MaxReplySpill - h.Spool.OnDisk()
	free, known := h.Node.FreeOnVolume()
	return belowLimit < ampleReplyRoom || known && free-spool.DiskReserve < ampleReplyRoom
}

// keepsForReply reports whether the leader logs a pop with keyspace.Ticket.AtMostOnce, given that it is not covered.
// A ticket alone is no reason: the pop may have been resent, or its node may have outdated settings.
func (s *session) keepsForReply(r *request, ls *loopShard) bool {
	return r.ticket != nil && r.ticket.MayLackRoom || s.host.isShortOfReplyRoom() || ls.mayPopMuch(r)
}

// mayPopWithoutTicket reports whether the call is a script or a transaction that may write.
func (c *call) mayPopWithoutTicket() bool {
	return c.entry != nil && (c.isExec() || c.entry.Descriptor.Flags&command.RunsScript != 0) && c.mayChangeData()
}

// mayPopMuch reports whether the elements of a pop may exceed half of ampleReplyRoom.
func (ls *loopShard) mayPopMuch(r *request) bool {
	count := popCount(r)
	if count <= 1 {
		return false
	}
	ls.loop.endRead()
	resident, withCold := ls.reader.Weigh(r.entry.Descriptor, r.db, r.args)
	return resident > ampleReplyRoom/2 || withCold > resident && count > maxUnweighedPop
}

// popCount returns the maximum number of elements that a pop takes. Its handler reports invalid arguments.
func popCount(r *request) uint64 {
	last := len(r.args) - 1
	hasCount := last == 2 && !r.entry.takesJobs || last > 2 && bytes.EqualFold(r.args[last-1], []byte("COUNT"))
	if !hasCount {
		return 1
	}
	count, _ := strconv.ParseUint(string(r.args[last]), 10, 64)
	return count
}
