package session

import (
	"context"
	"sync"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/clustering/settings"
)

// This file connects the node to what all nodes share: the users, the passwords and the shared directives.

// sharedSettings is the part of Host that manages them. StartUsers sets its fields.
type sharedSettings struct {
	Users      *accounts.Manager
	directives *settings.Manager
	caughtUp   bool // the node has had the latest metadata since it started
}

// StartUsers installs the cluster's users, after applying this node's files if they have changed.
func (h *Host) StartUsers(ctx context.Context) error {
	applied, err := datadir.OpenApplied(h.Config.Load().Dir)
	if err != nil {
		return err
	}
	member := h.Node.Member
	h.Users = &accounts.Manager{Accounts: h.Accounts, Cluster: member, Applied: applied, Log: h.Log, Enforce: h.enforceUsers}
	h.directives = settings.New(h.Config, member, applied, h.Log)
	h.caughtUp = member.CatchUp(ctx)
	return h.Users.Start(ctx, member.Joined(), h.caughtUp)
}

// StartDirectives is like StartUsers for the shared directives. It must be called after that, and after the hooks of the configuration
// have been registered.
func (h *Host) StartDirectives(ctx context.Context) {
	h.directives.Start(ctx, h.Node.Member.Joined(), h.caughtUp)
}

// FollowSettings keeps the node's users and shared directives equal to the cluster's, until ctx ends.
func (h *Host) FollowSettings(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { h.Users.Run(ctx) })
	running.Go(func() { h.directives.Run(ctx) })
	h.Node.Member.FollowSettings(ctx, func(passwords [][]byte) {
		h.Users.Follow(ctx)
		h.directives.Take()
		if len(passwords) == 0 {
			return
		}
		if err := h.Users.LearnPasswords(passwords); err != nil {
			h.Log.Warn("cannot update requirepass", "error", err)
		}
	})
}

// IsPolicyStated reports whether an operator has set maxmemory-policy.
func (h *Host) IsPolicyStated() bool { return h.directives.IsPolicyStated() }

// GetConfig implements CONFIG GET.
func (h *Host) GetConfig(patterns ...string) []config.Pair {
	pairs := h.Config.Get(patterns...)
	for i, p := range pairs {
		pairs[i].Value = h.Accounts.Shown(p)
	}
	return pairs
}

// SetConfig implements CONFIG SET.
func (h *Host) SetConfig(pairs []config.Pair, local bool) error {
	return h.Users.SetConfig(pairs, local, h.directives.Set)
}

// RewriteConfig implements CONFIG REWRITE. The new file counts as applied, so that a restart does not undo later changes.
func (h *Host) RewriteConfig() error {
	if err := h.Config.Rewrite(); err != nil {
		return err
	}
	h.Users.RecordRewrite(context.Background())
	h.directives.RecordRewrite(context.Background())
	return nil
}

const usersOutdated = "LOADING this node has not reached a leader since it started, so its users may be outdated"

// checkUsersAreCurrent returns an error text if the node may have revoked users, and the command would give them data although the
// node has no leader. All other data needs one.
func (s *session) checkUsersAreCurrent(e *Entry) string {
	if !s.host.Accounts.MayHaveRevokedUsers() || !s.duties.Admits || s.port == SentinelPort {
		return ""
	}
	switch e.Name {
	case "subscribe", "psubscribe", "ssubscribe", "monitor":
		return usersOutdated
	case "readonly":
		if !s.host.Config.Load().Cluster.LinearizableReads {
			return usersOutdated
		}
	}
	if e.Descriptor.Flags&(command.ReadOnly|command.RunsScript) != 0 && s.host.Node.ServesLocalReads() {
		return usersOutdated
	}
	return ""
}
