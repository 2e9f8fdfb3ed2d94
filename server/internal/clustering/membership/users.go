package membership

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Users returns the ACL users in this node's copy of the metadata, or nil if none have been defined.
func (m *Member) Users() *metadata.Users {
	if v := m.View(); v != nil {
		return v.Metadata.Users
	}
	return nil
}

// FollowSettings calls see whenever the metadata changes, until ctx ends. A SpreadSettings on another node also triggers a call,
// from another goroutine and with its passwords.
func (m *Member) FollowSettings(ctx context.Context, see func(passwords [][]byte)) {
	m.onSettings.Store(&see)
	for range m.Meta.Load().Views(ctx, time.Minute) {
		see(nil)
	}
}

// SpreadSettings makes all other responsive nodes load the latest users and shared directives, and waits until they have. A node
// that does not answer before ctx ends gets them with its next metadata update. See cluster.SettingsRoute for passwords.
func (m *Member) SpreadSettings(ctx context.Context, passwords [][]byte) {
	v := m.View()
	if v == nil {
		return
	}
	silent := m.unresponsiveFilter()
	var calls sync.WaitGroup
	for _, n := range v.Metadata.Nodes {
		if string(n.ID) == m.ID.Node || n.State == metadata.NodeGone || silent(n.ID) {
			continue
		}
		calls.Go(func() {
			if _, err := control.SettingsRoute.Call(ctx, m.Client, n.Peer, passwords); err != nil {
				m.log.Debug("a node will load the changed settings later", "node", n.ID, "error", err)
			}
		})
	}
	calls.Wait()
}

// loadLatestSettings handles another node's SpreadSettings: it fetches the latest metadata, and calls the callback of FollowSettings.
func (m *Member) loadLatestSettings(ctx context.Context, passwords [][]byte) error {
	see := m.onSettings.Load()
	if see == nil {
		return control.ErrNoMetadata // the node is starting, and will load them anyway
	}
	_, err := m.Meta.Load().Latest(ctx)
	if err == nil {
		(*see)(passwords)
	}
	return err
}

// changeUsersTimeout bounds ChangeUsers.
const changeUsersTimeout = 10 * time.Second

// ChangeUsers applies the operation that change derives from the current users, and returns the resulting users once
// this node has them. After a concurrent update it calls change again. change may return nil to leave the users as they
// are.
func (m *Member) ChangeUsers(ctx context.Context, change func(*metadata.Users) (*metadata.ChangeUsers, error)) (*metadata.Users, error) {
	ctx, cancel := context.WithTimeout(ctx, changeUsersTimeout)
	defer cancel()
	meta := m.Meta.Load()
	v := meta.View()
	if v == nil && m.Joined() { // the node's replica of the metadata is about to arrive
		var err error
		if v, err = meta.Latest(ctx); err != nil {
			return nil, fmt.Errorf("the users cannot be changed: %w", err)
		}
	}
	for {
		if v == nil {
			return nil, control.ErrNoMetadata
		}
		now := v.Metadata.Users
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
				return v.Metadata.Users, nil
			}
			if !errors.Is(err, metadata.ErrRefused) {
				return nil, fmt.Errorf("the users cannot be changed: %w", err)
			}
		}
		// Outdated users can cause a refusal, or make a change seem unnecessary.
		latest, latestErr := meta.Latest(ctx)
		if latestErr != nil {
			return nil, fmt.Errorf("the users cannot be changed: %w", latestErr)
		}
		if sameUsers(latest.Metadata.Users, now) {
			return now, err
		}
		v = latest
	}
}

// sameUsers reports whether a and b have the same version or are both nil.
func sameUsers(a, b *metadata.Users) bool {
	return a == b || a != nil && b != nil && a.Version == b.Version
}

// CatchUp waits briefly until a starting node has the latest metadata, and reports whether it has.
func (m *Member) CatchUp(ctx context.Context) bool {
	if m.View() != nil && (m.Joined() || m.metaGroup.Load().IsSoleVoter()) {
		return true
	}
	_, err := m.Meta.Load().Latest(background.Shortly(ctx, metadataTimeout))
	return err == nil
}

// ChangeSettings commits values of shared directives, and returns once this node's metadata has them.
func (m *Member) ChangeSettings(ctx context.Context, o metadata.ChangeSettings) error {
	_, err := m.Meta.Load().Do(ctx, o)
	return err
}

// RecordFileEdits notes that edits of this node's files are applied, so that no other node applies them again. It does nothing until
// an upgrade is finalized.
func (m *Member) RecordFileEdits(ctx context.Context, edits map[string]metadata.FileEdit) error {
	if v := m.View(); len(edits) == 0 || v == nil || v.Level < metadata.FileHistoryLevel {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, changeUsersTimeout)
	defer cancel()
	_, err := m.Meta.Load().Do(ctx, metadata.RecordFileEdits{Edits: edits})
	return err
}

// OthersDirectives returns the result of Directives for each other node that is not gone.
func (m *Member) OthersDirectives(ctx context.Context) (all [][]metadata.Directive, err error) {
	for _, n := range m.View().Metadata.Nodes {
		if string(n.ID) == m.ID.Node || n.State == metadata.NodeGone {
			continue
		}
		status, err := m.Client.Status(ctx, n.Peer)
		if err != nil {
			return nil, err
		}
		all = append(all, status.Directives)
	}
	return all, nil
}

// LeadsMeta reports whether this node leads the meta group.
func (m *Member) LeadsMeta() bool { return m.Meta.Load().Leads() }

// LatestUsers returns the users including all changes committed before the call. It waits for a meta group leader until
// ctx ends.
func (m *Member) LatestUsers(ctx context.Context) (*metadata.Users, error) {
	v, err := m.Meta.Load().Latest(ctx)
	if err != nil {
		return nil, err
	}
	return v.Metadata.Users, nil
}

// Joined reports whether the node has joined its cluster since it started.
func (m *Member) Joined() bool { return m.joinView.Load() != nil }
