package membership

import (
	"fmt"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
)

// A member whose volume was rolled back has forgotten entries and votes. It can tell by itself if its files were copied back
// (Node.IsCopy). Otherwise its peers have recorded a higher generation if it has restarted since the snapshot (incarnation.go), or
// more steps if it has kept running (progress.go). Its replicas then become suspect before they can vote with any such peer,
// whichever of the two dials:
//
//   - A dialer sends what it has recorded for the acceptor, which compares that with its data directory.
//   - An acceptor refuses a dialer that is behind its record, until that dialer knows it.

// rollbackFormat is the part of a handshake's presence that follows presenceFormat.
const rollbackFormat = " %d %t %d %d %d"

// dialerClaim is that part.
type dialerClaim struct {
	acceptorGeneration int64 // as the dialer has recorded it; 0 if it does not know whom it dials
	exempt             bool  // the dialer's generation is unknown, or its replicas have been made suspect

	acceptorProgress control.Progress // as the dialer has recorded it
	steps            int64            // the dialer's progressTracker.stepsIn its generation
}

// encodePresence implements peer.Options.Presence.
func (m *Member) encodePresence(acceptor string) string {
	p := m.presence()
	_, recorded := m.recordOf(metadata.NodeID(acceptor))
	exempt := !m.knowsGeneration.Load() || m.rolledBack.Load()
	progress := m.progress.of(metadata.NodeID(acceptor))
	return fmt.Sprintf(presenceFormat+rollbackFormat, p.Node, p.Address, p.Generation, p.Incarnation, recorded, exempt,
		progress.Generation, progress.Steps, m.progress.stepsIn(p.Generation))
}

func decodeClaim(text string) (c dialerClaim, ok bool) {
	var p control.Presence
	_, err := fmt.Sscanf(text, presenceFormat+rollbackFormat, &p.Node, &p.Address, &p.Generation, &p.Incarnation, &c.acceptorGeneration, &c.exempt,
		&c.acceptorProgress.Generation, &c.acceptorProgress.Steps, &c.steps)
	return c, err == nil
}

// checkGenerations applies both rules to a dialer, and reports whether it is admitted.
func (m *Member) checkGenerations(p control.Presence, presence string) bool {
	claim, ok := decodeClaim(presence)
	if !ok {
		return true
	}
	m.compareGeneration(claim.acceptorGeneration)
	if own := claim.acceptorProgress; m.knowsGeneration.Load() && m.progress.stepsIn(own.Generation) < own.Steps {
		m.noteRollback()
	}
	_, recorded := m.recordOf(p.Node)
	progress := m.progress.of(p.Node)
	lacksSteps := p.Generation == progress.Generation && claim.steps < progress.Steps
	return claim.exempt || p.Generation >= recorded && !lacksSteps
}

// compareGeneration makes the node's replicas suspect if the cluster has recorded a later start than its data directory.
func (m *Member) compareGeneration(recorded int64) {
	if m.knowsGeneration.Load() && recorded > m.state.Load().Generation {
		m.noteRollback()
	}
}

// noteRollback returns once all replicas are suspect.
func (m *Member) noteRollback() {
	if !m.rolledBack.Load() {
		m.node.SuspectReplicas()
		m.rolledBack.Store(true)
	}
}
