package raftfsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Reasons for rejecting a configuration change before it is proposed.
var (
	// ErrLastVoter means that the change would leave the group without a voter.
	ErrLastVoter = errors.New("it is the group's last voter")
	// ErrOwnLocation means that the leader would demote or remove itself. It must transfer leadership first.
	ErrOwnLocation = errors.New("it leads the group")
	// ErrNoMember means that the replica is not in the configuration.
	ErrNoMember = errors.New("it is not a member of the group")
	// ErrConfigurationChanged means that the configuration on which the change was based is no longer the latest.
	ErrConfigurationChanged = errors.New("the group's configuration was changed concurrently")
)

// committedConfig is a committed configuration and the index of its entry.
type committedConfig struct {
	servers []raft.Server
	index   uint64
}

// recordConfiguration remembers a committed configuration entry. A malformed entry is fatal.
func (f *fsm) recordConfiguration(l *raft.Log) {
	c, err := decodeConfiguration(l.Data)
	if err != nil {
		f.group.opts.Fatal(fmt.Errorf("shard %d: entry %d: %w", f.group.opts.Group, l.Index, err))
		return
	}
	f.latestConfig.Store(&committedConfig{c.Servers, l.Index})
}

// LoggedServers returns the members in the last configuration of the log. Unlike Configuration, it is current at startup.
func (g *Group) LoggedServers() []raft.Server {
	return g.latestConfiguration().Servers
}

// Configuration returns the latest committed configuration known to this replica and its index, which is 0 if there is
// none. Raft's GetConfiguration omits the index, which callers need to make a change conditional.
func (g *Group) Configuration() (servers []raft.Server, index uint64) {
	if c := g.running.Load().fsm.latestConfig.Load(); c != nil {
		servers, index = c.servers, c.index
	}
	_, _, encoded, stored, ok := g.opts.Engine.Durable()
	if !ok || stored <= index {
		return servers, index
	}
	c, err := decodeConfiguration(encoded)
	if err != nil {
		return servers, index // the checkpoint was validated when the group was opened
	}
	return c.Servers, stored
}

// The following methods must be called on the leader. They change the configuration with the given index (0 means the
// latest) and wait for the change to commit. If leadership is lost first, the change may still take effect.

// AddNonvoter adds a learner, or updates the address of an existing replica.
func (g *Group) AddNonvoter(id raft.ServerID, address raft.ServerAddress, index uint64) error {
	return g.changeConfiguration("add", id, func(r *raft.Raft) raft.Future { return r.AddNonvoter(id, address, index, 0) })
}

// AddVoter makes a replica a voter, and appends a barrier after the change. Raft replicates the change before it counts
// the new voter, and discards any acknowledgement that the replica sends earlier. If the quorum needs that
// acknowledgement, the change commits only with the next entry, which an idle group might never append.
func (g *Group) AddVoter(id raft.ServerID, address raft.ServerAddress, index uint64) error {
	return g.changeConfiguration("promote", id, func(r *raft.Raft) raft.Future {
		change := r.AddVoter(id, address, index, 0) // Raft's main goroutine counts the new voter before it takes the barrier
		r.Barrier(0)
		return change
	})
}

// DemoteVoter turns a voter into a learner.
func (g *Group) DemoteVoter(id raft.ServerID, index uint64) error {
	index, err := g.checkRemovable(id, index)
	if err != nil {
		return fmt.Errorf("shard %d: demote %s: %w", g.opts.Group, id, err)
	}
	return g.changeConfiguration("demote", id, func(r *raft.Raft) raft.Future { return r.DemoteVoter(id, index, 0) })
}

// RemoveServer removes a replica from the group.
func (g *Group) RemoveServer(id raft.ServerID, index uint64) error {
	index, err := g.checkRemovable(id, index)
	if err != nil {
		return fmt.Errorf("shard %d: remove %s: %w", g.opts.Group, id, err)
	}
	return g.changeConfiguration("remove", id, func(r *raft.Raft) raft.Future { return r.RemoveServer(id, index, 0) })
}

// checkRemovable returns an error unless this replica leads and may demote or remove the given member. It returns the
// index of the configuration that it checked, on which the change must be conditional.
func (g *Group) checkRemovable(id raft.ServerID, index uint64) (uint64, error) {
	if _, ok := g.leadingTerm(); !ok {
		return 0, ErrNotLeader
	}
	servers, latest := g.Configuration()
	if index != 0 && index != latest {
		return 0, ErrConfigurationChanged
	}
	switch c := (raft.Configuration{Servers: servers}); {
	case !isMember(c, id):
		return 0, ErrNoMember
	case isSoleVoter(c, id):
		return 0, ErrLastVoter
	case id == g.opts.ID:
		return 0, ErrOwnLocation
	}
	return latest, nil
}

// changeConfiguration proposes a configuration change and waits for the result. The change counts as in flight, so
// Close and restart wait for it too. action names the change in errors.
func (g *Group) changeConfiguration(action string, id raft.ServerID, change func(*raft.Raft) raft.Future) error {
	err := ErrNotLeader
	if g.inFlight.beginBarrier() {
		err = g.withoutLeases(func() error {
			return g.withoutDirect(func() error { return g.awaitFuture(change(g.raft())) })
		})
		g.followers.dropRemoved()
		g.confirmer.reloadVoters()
		g.inFlight.endBarrier()
	}
	if err == nil {
		return nil
	}
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		err = ErrNotLeader
	}
	if errors.Is(err, raft.ErrRaftShutdown) {
		err = fmt.Errorf("%w: %w", ErrIndeterminate, ErrClosed)
	}
	return fmt.Errorf("shard %d: %s %s: %w", g.opts.Group, action, id, err)
}
