package membership

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Users returns the ACL users in this node's copy of the metadata, or nil if none have been defined.
func (m *Member) Users() *cluster.Users {
	if v := m.View(); v != nil {
		return v.Document.Users
	}
	return nil
}

// FollowUsers calls see whenever the users change, until ctx ends. A SpreadUsers on another node also triggers a call,
// from another goroutine.
func (m *Member) FollowUsers(ctx context.Context, see func(*cluster.Users)) {
	m.onUsers.Store(&see)
	version := uint64(0)
	for v := range m.Meta.Load().Views(ctx, time.Minute) {
		if u := v.Document.Users; u != nil && u.Version != version {
			version = u.Version
			see(u)
		}
	}
}

// SpreadUsers makes all other responsive nodes load the latest users, and waits until they have. A node that does not
// answer before ctx ends gets the users with its next metadata update.
func (m *Member) SpreadUsers(ctx context.Context) {
	v := m.View()
	if v == nil {
		return
	}
	silent := m.unresponsiveFilter()
	var calls sync.WaitGroup
	for _, n := range v.Document.Nodes {
		if string(n.ID) == m.ID.Node || n.State == cluster.NodeGone || silent(n.ID) {
			continue
		}
		calls.Go(func() {
			if err := m.Client.TakeUsers(ctx, n.Peer); err != nil { // an older release does not support the request
				m.log.Debug("a node will load the changed users later", "node", n.ID, "error", err)
			}
		})
	}
	calls.Wait()
}

// loadLatestUsers handles another node's SpreadUsers: it passes the latest users to the FollowUsers callback.
func (m *Member) loadLatestUsers(ctx context.Context) error {
	see := m.onUsers.Load()
	if see == nil {
		return cluster.ErrNoDocument // the node is starting, and will load the users anyway
	}
	users, err := m.LatestUsers(ctx)
	if err == nil && users != nil {
		(*see)(users)
	}
	return err
}

// changeUsersTimeout bounds ChangeUsers.
const changeUsersTimeout = 10 * time.Second

// ChangeUsers applies the operation that change derives from the current users, and returns the resulting users once
// this node has them. After a concurrent update it calls change again. change may return nil to leave the users as they
// are.
func (m *Member) ChangeUsers(ctx context.Context, change func(*cluster.Users) (*cluster.ChangeUsers, error)) (*cluster.Users, error) {
	ctx, cancel := context.WithTimeout(ctx, changeUsersTimeout)
	defer cancel()
	meta := m.Meta.Load()
	v := meta.View()
	for {
		if v == nil {
			return nil, cluster.ErrNoDocument
		}
		now := v.Document.Users
		o, err := change(now)
		if err != nil {
			return now, err
		}
		if o != nil {
			if now != nil {
				o.Version = now.Version
			}
			v, err = meta.Do(ctx, *o)
			if err == nil {
				return v.Document.Users, nil
			}
			if !errors.Is(err, cluster.ErrRefused) {
				return nil, fmt.Errorf("the users cannot be changed: %w", err)
			}
		}
		// Outdated users can cause a refusal, or make a change seem unnecessary.
		latest, latestErr := meta.Latest(ctx)
		if latestErr != nil {
			return nil, fmt.Errorf("the users cannot be changed: %w", latestErr)
		}
		if sameUsers(latest.Document.Users, now) {
			return now, err
		}
		v = latest
	}
}

// sameUsers reports whether a and b have the same version or are both nil.
func sameUsers(a, b *cluster.Users) bool {
	return a == b || a != nil && b != nil && a.Version == b.Version
}

// SeedUsers offers the users from this node's configuration files to the cluster; cluster.SeedUsers decides whether
// they apply. files is false if the node has no such files. current is false if the latest metadata could not be read
// in time, so that the node's users may be outdated.
func (m *Member) SeedUsers(ctx context.Context, lines [][]byte, files bool) (current bool, err error) {
	meta, v := m.Meta.Load(), m.View()
	current = v != nil && (m.joinView.Load() != nil || m.metaGroup.Load().IsSoleVoter())
	if !current {
		if latest, err := meta.Latest(background.Shortly(ctx, metadataTimeout)); err == nil {
			v, current = latest, true
		}
	}
	if v == nil && !files {
		return false, nil
	}
	o := cluster.SeedUsers{Node: cluster.NodeID(m.ID.Node), Users: lines, Files: files}
	if v != nil {
		if next, err := o.Apply(*v.Document); err == nil && next.Users == v.Document.Users {
			return current, nil // usually nothing changes
		}
	}
	if _, err := meta.Do(ctx, o); err != nil {
		return false, fmt.Errorf("import the users from this node's files: %w", err)
	}
	return true, nil
}

// LatestUsers returns the users including all changes committed before the call. It waits for a meta group leader until
// ctx ends.
func (m *Member) LatestUsers(ctx context.Context) (*cluster.Users, error) {
	v, err := m.Meta.Load().Latest(ctx)
	if err != nil {
		return nil, err
	}
	return v.Document.Users, nil
}

// Joined reports whether the node has joined its cluster since it started.
func (m *Member) Joined() bool { return m.joinView.Load() != nil }
