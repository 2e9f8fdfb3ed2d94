package membership

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A copy of a data directory has the identity of the original. Three rules keep it out of the cluster:
//
//	running   Each start draws an incarnation, which pings return. A second one is refused while the first answers.
//	outdated  Each restart that the cluster accepts raises a generation, first in the directory and then in the metadata. A lower
//	          one is refused at a new address.
//	refused   A refusal is recorded in the directory, so that a supervisor's retry cannot succeed while the original restarts.
//
// The node checks them before it opens a replica, which could vote. In case it reaches no node in time, the meta group's leader
// checks the first two when the node announces its address (cluster/control/incarnation.go). cluster-accept-copy lifts the last two.

const (
	// originalTimeout is how long a starting node waits for an answer at its previous address, which may no longer exist.
	originalTimeout = 250 * time.Millisecond
	// newAddressTimeout is how long it waits for the cluster to accept a new address. The quorum may need this node.
	newAddressTimeout = time.Second
)

// loadState reads the member's state from the data directory. It returns an error if that has been refused as a copy.
func (m *Member) loadState() error {
	v := m.config.Load()
	s, damaged := datadir.LoadMemberState(v.Dir, m.ID)
	m.state.Store(&s)
	m.generation.Store(s.Generation)
	m.progress.reset(&s)
	m.mayBeOutdated.Store(damaged || s.Refusal != "")
	m.knowsGeneration.Store(s.Node != "")
	switch {
	case damaged:
		m.log.Warn("the record of this node's starts is damaged, and will be rewritten")
	case s.Refusal == "":
	case s.RefusalID == v.Cluster.AcceptCopy:
		m.log.Warn("cluster-accept-copy is set: this copy of a data directory takes the place of its original")
		m.noteRollback()
	default:
		return copyError{"an earlier start was refused: " + s.Refusal, s.RefusalID}
	}
	return nil
}

// updateState changes the member's state in the data directory, and reports whether that has succeeded. A failure, as on a full
// disk, only weakens the safeguards.
func (m *Member) updateState(change func(*datadir.MemberState)) bool {
	m.savingState.Lock()
	s := *m.state.Load()
	s.Node, s.Cluster = m.ID.Node, m.ID.Cluster
	change(&s)
	err := s.Save(m.config.Load().Dir)
	if err == nil {
		m.state.Store(&s)
	}
	m.savingState.Unlock()
	if err != nil {
		m.log.Warn("cannot record the node's membership in the data directory", "error", err)
	}
	return err == nil
}

// copyError is the recorded refusal of a copy. It matches metadata.ErrAlreadyRunning.
type copyError struct{ reason, id string }

func (e copyError) Error() string {
	return fmt.Sprintf("%s. If the copy must replace the original, stop that for good, and start the copy with cluster-accept-copy %s", e.reason, e.id)
}

func (copyError) Unwrap() error { return metadata.ErrAlreadyRunning }

// checkRefusal examines the result of announcing this node. If the node must exit as a copy, it records that, and returns the error.
func (m *Member) checkRefusal(err error) error {
	if !errors.Is(err, metadata.ErrAlreadyRunning) {
		return nil
	}
	if errors.Is(err, metadata.ErrOutdatedCopy) && m.mayBeOutdated.Load() {
		m.generation.Store(metadata.AnyGeneration) // only now is it certain that the cluster knows generations
		return nil
	}
	e := copyError{err.Error(), m.incarnation[:8]}
	m.updateState(func(s *datadir.MemberState) { s.Refusal, s.RefusalID = e.reason, e.id })
	return e
}

// CheckNotCopy returns an error if another process answers with this node's identity at its previous address, or if the cluster
// refuses the node as a copy at a new one. The control API must be served, because the previous address is usually the node's own.
// It is for a node that has peers: a copy of any other contacts no node, and does no harm.
func (m *Member) CheckNotCopy(ctx context.Context) error {
	address := datadir.LoadAddress(m.config.Load().Dir)
	if m.isNew || m.Endpoint == nil || address == "" {
		return nil
	}
	p, err := m.Client.Ping(background.Shortly(ctx, originalTimeout), address)
	if err == nil && string(p.Node) == m.ID.Node && p.Incarnation != m.incarnation {
		return m.checkRefusal(metadata.AlreadyRunning(p.Node, address))
	}
	if address == m.At.Peer {
		return nil
	}
	return m.checkRefusal(m.offerAddress(ctx))
}

// offerAddress announces this node through several members at once. It returns the first refusal, or another error if there is none.
func (m *Member) offerAddress(ctx context.Context) error {
	ctx, finish := context.WithCancelCause(background.Shortly(ctx, newAddressTimeout))
	defer finish(nil)
	var calls sync.WaitGroup
	peers := m.KnownAddresses()
	for _, address := range peers[:min(len(peers), probesPerRound)] {
		calls.Go(func() {
			if _, err := m.Client.Join(ctx, address, m.ID.Cluster, m.Self()); err == nil || errors.Is(err, metadata.ErrRefused) {
				finish(errors.Unwrap(err)) // the member's own message
			}
		})
	}
	calls.Wait()
	return context.Cause(ctx)
}

// claimIdentity announces this node, and then makes all earlier copies of its data directory outdated.
func (m *Member) claimIdentity(ctx context.Context) {
	for (!m.known || m.announce(ctx)) && m.Endpoint != nil {
		if err := datadir.SaveAddress(m.config.Load().Dir, m.At.Peer); err != nil {
			m.log.Warn("cannot record the node's address in the data directory", "error", err)
		}
		if !m.known {
			return
		}
		// announce may have relied on old metadata, in which no copy had taken this node's place yet.
		v, err := m.Meta.Load().Latest(ctx)
		if err == nil && v.Address(metadata.NodeID(m.ID.Node)) == m.At.Peer {
			m.raiseGeneration(v)
			m.announce(ctx)
			return
		}
		<-background.Shortly(ctx, joinRetryDelay).Done()
	}
}

// raiseGeneration records that the cluster has accepted this start. v is current, and lists the node.
func (m *Member) raiseGeneration(v *metadata.View) {
	before, recorded := m.state.Load(), v.Node(metadata.NodeID(m.ID.Node)).Generation
	m.compareGeneration(recorded)
	next := max(before.Generation, recorded)
	if len(v.Metadata.Nodes) > 1 {
		next++
	}
	if next == before.Generation && !m.mayBeOutdated.Load() {
		return
	}
	if m.updateState(func(s *datadir.MemberState) { s.Generation, s.Refusal, s.RefusalID = next, "", "" }) {
		m.generation.Store(next)
		m.mayBeOutdated.Store(false)
	}
}
