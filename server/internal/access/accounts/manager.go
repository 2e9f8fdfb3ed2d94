package accounts

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// Cluster is the node's access to the cluster metadata.
type Cluster interface {
	View() *metadata.View
	Users() *metadata.Users
	LatestUsers(ctx context.Context) (*metadata.Users, error)
	ChangeUsers(ctx context.Context, change func(*metadata.Users) (*metadata.ChangeUsers, error)) (*metadata.Users, error)
	SpreadSettings(ctx context.Context, passwords [][]byte)
	RecordFileEdits(ctx context.Context, edits map[string]metadata.FileEdit) error
}

// Manager keeps a Registry and the users in the cluster metadata in agreement. Its methods may block, so no event loop may call them.
type Manager struct {
	Accounts *Registry
	Cluster  Cluster
	Applied  *datadir.Applied
	Log      *slog.Logger
	// Enforce applies changed users to the clients that are connected.
	Enforce func()

	// pending is the declaration that Start has left to Run, or nil. joined is the argument of Start.
	pending *declaration
	joined  bool
}

// Take installs newer users from the cluster metadata and enforces them on connected clients.
func (m *Manager) Take(users *metadata.Users) {
	if m.Accounts.applyUsers(users) {
		m.Enforce()
	}
}

// Change replaces the users that list returns, sorted by name, by the result of change. It commits that to the cluster
// metadata, enforces it on this node, and notifies the other nodes.
func (m *Manager) Change(ctx context.Context, list func() []*acl.User, change func([]*acl.User) ([]*acl.User, error)) error {
	changed, err := m.commit(ctx, list, change)
	if changed {
		m.Cluster.SpreadSettings(ctx, nil)
	}
	return err
}

// commit is Change without the notification of the other nodes. It reports whether it has changed any user.
func (m *Manager) commit(ctx context.Context, list func() []*acl.User, change func([]*acl.User) ([]*acl.User, error)) (changed bool, err error) {
	taken := false
	users, err := m.Cluster.ChangeUsers(ctx, func(now *metadata.Users) (*metadata.ChangeUsers, error) {
		taken = m.Accounts.applyUsers(now) || taken
		before := list()
		after, err := change(slices.Clone(before))
		if err != nil {
			return nil, err
		}
		sortUsers(after)
		if err := m.keepStartDatabases(before, after); err != nil {
			return nil, err
		}
		o := diffUsers(now, before, after)
		changed = o != nil
		return o, nil
	})
	if err == nil {
		m.Accounts.applyUsers(users)
	}
	if err == nil || taken { // even a failed attempt may have installed a concurrent change
		m.Enforce()
	}
	return changed && err == nil, err
}

// keepStartDatabases applies acl.User.KeepingStartOf to the users of after. Both lists are sorted by name.
func (m *Manager) keepStartDatabases(before, after []*acl.User) error {
	v := m.Cluster.View()
	if v == nil {
		return nil
	}
	unsupported := v.Metadata.RequireLevel(acl.StartRuleLevel, "the rule startdb")
	for i, u := range after {
		for len(before) > 0 && before[0] != u && before[0].Name < u.Name {
			before = before[1:]
		}
		switch {
		case unsupported != nil && u.HasStartRule():
			return unsupported
		case unsupported == nil && len(before) > 0 && before[0] != u && before[0].Name == u.Name:
			after[i] = u.KeepingStartOf(before[0])
		}
	}
	return nil
}

// diffUsers returns the metadata operation that turns before into after, or nil if nothing changes. now holds the
// metadata's current users, which include the default user only once it has been modified.
func diffUsers(now *metadata.Users, before, after []*acl.User) *metadata.ChangeUsers {
	var o metadata.ChangeUsers
	modified, removed := compareUsers(before, after)
	for _, u := range modified {
		line := u.Name + " " + u.StoredRules()
		if stored, _ := findStoredUser(now, u.Name); string(stored) != line {
			o.Set = append(o.Set, []byte(line))
		}
	}
	for _, u := range removed {
		switch _, found := findStoredUser(now, u.Name); {
		case !found:
		case utf8.ValidString(u.Name):
			o.Remove = append(o.Remove, u.Name)
		default:
			o.RemoveBinary = append(o.RemoveBinary, []byte(u.Name))
		}
	}
	if len(o.Set)+len(o.Remove)+len(o.RemoveBinary) == 0 {
		return nil
	}
	return &o
}

// sortUsers sorts users by name. It takes linear time if they are sorted already.
func sortUsers(users []*acl.User) {
	slices.SortFunc(users, func(a, b *acl.User) int { return strings.Compare(a.Name, b.Name) })
}

// compareUsers returns the users of after that are new or replaced, and those of before whose names are gone. Both lists are sorted
// by name.
func compareUsers(before, after []*acl.User) (modified, removed []*acl.User) {
	for _, u := range after {
		for len(before) > 0 && before[0] != u && before[0].Name < u.Name {
			removed, before = append(removed, before[0]), before[1:]
		}
		if len(before) == 0 || before[0] != u {
			modified = append(modified, u)
		}
		if len(before) > 0 && (before[0] == u || before[0].Name == u.Name) {
			before = before[1:]
		}
	}
	return modified, append(removed, before...)
}
