package raftfsm

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// A node that finds its log damaged at startup continues with an empty one. Its replicas have then lost entries that
// they acknowledged, possibly including configurations. Each abstains until it has caught up with a leader, by the rule
// of vote_memory.go: it replicates, but neither votes nor campaigns. Unlike a suspect vote, an abstention also prevents
// a unanimous election, because the entries were durable and clients were promised that they survive.

// Membership is a replica's role in the last configuration that it knew. It is kept in the stable store, for decisions
// at a startup at which the store or the log is unreadable.
type Membership uint64

const (
	// Unrecorded means that the replica has not seen a configuration yet.
	Unrecorded Membership = iota
	// Alone means that the group has no other member.
	Alone
	// HasLearners means that the replica is the only voter, and that other replicas have its data.
	HasLearners
	// HasVoters means that other replicas vote.
	HasVoters
)

var (
	keyMembership = []byte("Membership")
	keyLogLost    = []byte("LogLost")
)

const reasonLogLost = "the node's log was damaged, and the replica is fetching its entries from the leader"

var errAbstains = errors.New("the replica has lost its log and does not vote until it has caught up")

// neverCampaign is the heartbeat and election timeout of a replica that abstains.
const neverCampaign = 10 * 365 * 24 * time.Hour

// StoredMembership returns the membership that a group's stable store records.
func StoredMembership(s raft.StableStore) Membership {
	m, _ := stableUint64(s, keyMembership)
	return Membership(m)
}

// MarkLogLost makes a closed replica abstain from its next Open on. It must be called before the log is replaced.
func MarkLogLost(s raft.StableStore) error { return s.SetUint64(keyLogLost, 1) }

// abstention tracks whether the replica abstains.
type abstention struct{ active atomic.Bool }

func (a *abstention) isActive() bool { return a != nil && a.active.Load() }

// loadAbstention reads the mark of MarkLogLost. A takeover overrides it.
func (g *Group) loadAbstention() error {
	lost, err := stableUint64(g.opts.Stable, keyLogLost)
	switch {
	case err != nil || lost == 0:
		return err
	case g.opts.TakeOver:
		return g.opts.Stable.SetUint64(keyLogLost, 0)
	}
	g.abstention.active.Store(true)
	g.damage.found.Add(1)
	g.opts.Bootstrap = nil
	return nil
}

// endAbstention lets the replica take part in elections again if it has caught up.
func (g *Group) endAbstention() {
	if !g.abstention.isActive() || g.lossGuard.suspect.Load() {
		return
	}
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.context.Err() != nil || g.opts.Sync() != nil || g.stable.SetUint64(keyLogLost, 0) != nil {
		return // the process is stopping
	}
	g.abstention.active.Store(false)
	g.restoreTimeouts(g.raft())
	g.damage.repairs.Add(1)
	g.opts.Logger.Info("the replica has fetched its log from the leader", "shard", g.opts.Group)
	g.notifyDamage(g.damage.isDamaged())
	wakeUp(g.damage.wakeRepair)
}

// restoreTimeouts replaces neverCampaign with the configured timeouts.
func (g *Group) restoreTimeouts(r *raft.Raft) {
	c := r.ReloadableConfig()
	c.HeartbeatTimeout, c.ElectionTimeout = g.opts.Timeouts.Heartbeat, g.opts.Timeouts.Election
	_ = r.ReloadConfig(c) // Open has validated the timeouts
}

// storeMembership records the latest configuration's Membership, unless the replica may not know that configuration.
func (g *Group) storeMembership() {
	servers := g.raft().GetConfiguration().Configuration().Servers
	if len(servers) == 0 || g.abstention.isActive() || g.damage.awaitsEntry() {
		return
	}
	if len(servers) > 1 || StoredMembership(g.opts.Stable) > Alone {
		g.storeServers(servers)
	}
	m := HasVoters
	if g.IsSoleVoter() {
		if m = HasLearners; len(servers) == 1 {
			m = Alone
		}
	}
	if StoredMembership(g.opts.Stable) != m {
		_ = g.opts.Stable.SetUint64(keyMembership, uint64(m)) // see storeCondition
	}
}
