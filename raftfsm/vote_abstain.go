package raftfsm

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// A damaged log is normally repaired entry by entry (repair_log.go). If a node cannot tell at startup which entries are
// missing, as when the end of the log is lost, it continues with an empty log. Its replicas have then lost entries that
// they acknowledged, possibly including configurations. Each abstains until it has caught up with a leader, by the rule
// of vote_memory.go: it replicates, but neither votes nor campaigns. Unlike a suspect vote, an abstention also prevents
// a unanimous election, because the entries were durable and clients were promised that they survive.
//
// A replica that returns to a group has deleted its log. It abstains in the same way if the leader's log still has a
// configuration in which it was the only voter, because Raft would elect it on that configuration.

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

// Values of keyLogLost, which are the reasons to abstain.
const (
	logDamaged = 1
	logDeleted = 2 // the log was deleted on purpose, as when the replica left the group
)

const reasonLogLost = "the node's log was damaged, and the replica is fetching its entries from the leader"

var errAbstains = errors.New("the replica has lost its log and does not vote until it has caught up")

// never disables a timer of Raft's, such as the heartbeat and election timeout of a replica that abstains.
const never = 10 * 365 * 24 * time.Hour

// StoredMembership returns the membership that a group's stable store records.
func StoredMembership(s raft.StableStore) Membership {
	m, _ := stableUint64(s, keyMembership)
	return Membership(m)
}

// MarkLogLost makes a closed replica abstain from its next Open on. It must be called before the log is replaced.
func MarkLogLost(s raft.StableStore) error { return s.SetUint64(keyLogLost, logDamaged) }

// PrepareDeletion must be called on a closed replica before its log and store are deleted. If the deletion is
// interrupted, the store may be opened without the log, and its checkpoint may have this replica as the only voter. The
// replica then abstains.
func (g *Group) PrepareDeletion() error {
	_, _, encoded, _, ok := g.opts.Engine.Durable()
	if c, err := decodeConfiguration(encoded); !ok || err != nil || !isSoleVoter(c, g.opts.ID) || g.abstention.isActive() {
		return nil
	}
	return g.opts.Stable.SetUint64(keyLogLost, logDeleted)
}

// abstention tracks whether the replica abstains.
type abstention struct {
	reason atomic.Uint64 // the value of keyLogLost
}

func (a *abstention) isActive() bool { return a.reason.Load() != 0 }

// isDamage reports whether the replica abstains because its log was damaged.
func (a *abstention) isDamage() bool { return a.reason.Load() == logDamaged }

// loadAbstention resumes an abstention that the stable store records. A takeover overrides it.
func (g *Group) loadAbstention() error {
	lost, err := stableUint64(g.opts.Stable, keyLogLost)
	switch {
	case err != nil || lost == 0:
		return err
	case g.opts.TakeOver:
		return g.opts.Stable.SetUint64(keyLogLost, 0)
	}
	g.abstention.reason.Store(lost)
	if g.abstention.isDamage() {
		g.damage.found.Add(1)
	}
	g.opts.Bootstrap = nil
	return nil
}

// abstainIfReturning is called before Raft sees a leader's entries. It begins an abstention if the replica has not
// caught up, and an entry makes it the only voter. That entry is outdated, because leaders neither demote nor remove
// themselves. After an error, Raft must not see the entries.
func (g *Group) abstainIfReturning(entries []*raft.Log) error {
	if !g.lossGuard.suspect.Load() || g.abstention.isActive() || g.opts.Repair == nil { // runRepairs ends abstentions
		return nil
	}
	if !slices.ContainsFunc(entries, func(l *raft.Log) bool {
		if l == nil || l.Type != raft.LogConfiguration {
			return false
		}
		c, err := decodeConfiguration(l.Data)
		return err == nil && isSoleVoter(c, g.opts.ID)
	}) {
		return nil
	}
	if g.running.Load() == nil || !g.restartMu.TryLock() {
		return errStopped // the leader retries
	}
	defer g.restartMu.Unlock()
	if err := g.stable.SetUint64(keyLogLost, logDeleted); err != nil {
		return err
	}
	g.abstention.reason.Store(logDeleted)
	g.setTimersStopped(g.running.Load(), true)
	wakeUp(g.damage.wakeRepair) // the suspicion may have ended in the meantime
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
	reason := g.abstention.reason.Swap(0)
	g.setTimersStopped(g.running.Load(), false)
	if reason == logDamaged {
		g.damage.repairs.Add(1)
		g.opts.Logger.Info("the replica has fetched its log from the leader", "shard", g.opts.Group)
		g.opts.Repair.OnChange(g.damage.isDamaged())
	}
	wakeUp(g.damage.wakeRepair)
}

// storeMembership records the latest configuration's Membership, unless the replica may not know that configuration.
func (g *Group) storeMembership() {
	servers := g.latestConfiguration().Servers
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
