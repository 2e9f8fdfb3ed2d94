package server

import "sync/atomic"

// addFormerLeader sets changeLeader. The first node then refuses one command as a former leader does, and leads again when the second
// node resends it.
func (m *matrixTarget) addFormerLeader() {
	var hasResigned atomic.Bool
	leader := m.nodes[0]
	leader.onLoop(func() {
		leads := leader.host.Forwarding.Leads
		leader.host.Forwarding.Leads = func() bool {
			if hasResigned.Swap(false) {
				m.trace("refused")
				return false
			}
			return leads()
		}
	})
	m.changeLeader = func() { hasResigned.Store(true) }
}
