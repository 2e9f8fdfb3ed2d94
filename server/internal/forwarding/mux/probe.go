package mux

// The channel field of a ping distinguishes a heartbeat, for which it is 0, from a probe and its echo.
const (
	pingProbe = 1
	pingEcho  = 2
)

// Liveness returns the monitor of the node that has opened the channel. Any goroutine may call it.
func (c *Channel) Liveness() *LivenessMonitor { return c.link.peer }

// isFromLoop reports whether the peer's loop has sent the frame. Heartbeats come from its writer, and continue while the loop is stalled.
func (h header) isFromLoop() bool { return h.kind != 0 && h != header{kind: framePing} }

// monitorPeer creates the link's monitor.
func (k *Link) monitorPeer() {
	sendProbe := func() { k.sendPing(pingProbe) }
	k.peer = NewLivenessMonitor(func() { k.opts.Post(sendProbe) })
}

func (k *Link) sendPing(kind uint32) { k.sendHeader(header{kind: framePing, channel: kind}) }

// handlePing answers a probe. That happens on the loop, because a stalled loop would not pass replies on either.
func (k *Link) handlePing(kind uint32) {
	switch kind {
	case pingProbe:
		k.sendPing(pingEcho)
	default:
		if kind >= minLoanBudget {
			k.handleLoanBudget(kind)
		}
	}
}
