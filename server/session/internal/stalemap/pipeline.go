package stalemap

import (
	"slices"
	"time"

	"github.com/larder-db/larder/server/node"
)

// Policy specifies for which slots of other nodes a client's pipelined commands are forwarded.
type Policy uint8

const (
	// NoSlots leaves them all to MOVED.
	NoSlots Policy = iota
	// LostSlots are those that the node has held while the client was connected. It is for clients that may not use a map at all. Some
	// send the same commands to every master, as with redis-cli --pipe, and rely on MOVED from all masters but one.
	LostSlots
	// AllSlots is for clients that are known to send each command to one node.
	AllSlots
)

const (
	// redirectMemory is how long after a MOVED the client is assumed to be repeating that command.
	redirectMemory = time.Second
	// maxRedirectedSlots limits the slots that a Pipeline remembers. Beyond it, all slots count as redirected.
	maxRedirectedSlots = 16
)

// Pipeline is the state of one client's pipelines. Commands are counted from the start of the connection.
type Pipeline struct {
	// Known is the epoch at which the client connected, except as History.TakeHandover advances it.
	Known Epoch

	start      uint64 // the number of commands before the current pipeline
	hasInput   bool   // the client has sent input that no command has consumed yet
	isExamined bool   // see Examines
	ignoresMap bool   // it has pipelined a command on a slot that no map since Known has on this node; it is never reset
	wroteAway  bool   // a write has been forwarded since the last TakeForwardedWrite

	redirectedSlots []uint16  // at most maxRedirectedSlots
	redirectedAt    time.Time // of the latest of those
}

// NoteInput records that input has arrived after the given number of commands. It begins a new pipeline if the client is idle.
func (p *Pipeline) NoteInput(commands uint64, isIdle bool) {
	p.isExamined = false
	if isIdle && !p.hasInput {
		p.start = commands
	}
}

// SetHasInput records whether input remains after the client's commands have run as far as they can.
func (p *Pipeline) SetHasInput(hasInput bool) { p.hasInput = hasInput }

// Length returns how many of the client's commands so far belong to the current pipeline.
func (p *Pipeline) Length(commands uint64) uint64 { return commands - p.start }

// Examines reports true once for each arrival of input. The caller then looks for commands that will be redirected.
func (p *Pipeline) Examines() bool {
	wasExamined := p.isExamined
	p.isExamined = true
	return !wasExamined
}

// NoteRedirection records that a command on slot gets MOVED, or is about to.
func (p *Pipeline) NoteRedirection(slot int, now time.Time) {
	if now.Sub(p.redirectedAt) >= redirectMemory {
		p.redirectedSlots = p.redirectedSlots[:0]
	}
	p.redirectedAt = now
	if len(p.redirectedSlots) < maxRedirectedSlots && !slices.Contains(p.redirectedSlots, uint16(slot)) {
		p.redirectedSlots = append(p.redirectedSlots, uint16(slot))
	}
}

// IsRedirected reports whether the client may still be repeating a command on slot.
func (p *Pipeline) IsRedirected(slot int, now time.Time) bool {
	if now.Sub(p.redirectedAt) >= redirectMemory {
		return false
	}
	return len(p.redirectedSlots) == maxRedirectedSlots || slices.Contains(p.redirectedSlots, uint16(slot))
}

// Covers reports whether a policy applies to a pipelined command on a slot of another node. current returns the current map.
func (p *Pipeline) Covers(policy Policy, slot int, h *History, current func() *node.ClusterMap) bool {
	if policy != LostSlots {
		return policy == AllSlots
	}
	p.ignoresMap = p.ignoresMap || !h.HasHeld(slot, p.Known, current)
	return !p.ignoresMap
}

// NoteForwardedWrite records a write that no local shard has.
func (p *Pipeline) NoteForwardedWrite() { p.wroteAway = true }

// TakeForwardedWrite reports whether there has been such a write since the last call.
func (p *Pipeline) TakeForwardedWrite() (wrote bool) {
	wrote, p.wroteAway = p.wroteAway, false
	return wrote
}
