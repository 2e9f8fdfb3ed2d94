package accounts

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/config"
)

// Cluster is the node's access to the cluster metadata.
type Cluster interface {
	ClusterID() string
	View() *cluster.View
	Users() *cluster.Users
	LatestUsers(ctx context.Context) (*cluster.Users, error)
	ChangeUsers(ctx context.Context, change func(*cluster.Users) (*cluster.ChangeUsers, error)) (*cluster.Users, error)
	SeedUsers(ctx context.Context, lines [][]byte, files bool) (current bool, err error)
	SpreadUsers(ctx context.Context)
}

// Manager keeps a Registry and the users in the cluster metadata in agreement. Its methods may block, so no event loop may call them.
type Manager struct {
	Accounts *Registry
	Cluster  Cluster
	Self     string // the node's ID
	Log      *slog.Logger
	// Enforce applies changed users to the clients that are connected.
	Enforce func()
}

// Take installs newer users from the cluster metadata and enforces them on connected clients.
func (m *Manager) Take(users *cluster.Users) {
	if m.Accounts.applyUsers(users) {
		m.Enforce()
	}
}

// Change replaces the users that list returns, sorted by name, by the result of change. It commits that to the cluster
// metadata, enforces it on this node, and notifies the other nodes.
func (m *Manager) Change(ctx context.Context, list func() []*acl.User, change func([]*acl.User) ([]*acl.User, error)) error {
	taken, changed := false, false
	users, err := m.Cluster.ChangeUsers(ctx, func(now *cluster.Users) (*cluster.ChangeUsers, error) {
		taken = m.Accounts.applyUsers(now) || taken
		before := list()
		after, err := change(slices.Clone(before))
		if err == nil {
			sortUsers(after)
			modified, _ := compareUsers(before, after)
			err = checkUserLevels(m.Cluster.View(), m.Self, modified)
		}
		if err != nil {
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
	if err == nil && changed {
		m.Cluster.SpreadUsers(ctx)
	}
	return err
}

// diffUsers returns the metadata operation that turns before into after, or nil if nothing changes. now holds the
// metadata's current users, which include the default user only once it has been modified.
func diffUsers(now *cluster.Users, before, after []*acl.User) *cluster.ChangeUsers {
	var o cluster.ChangeUsers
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

// Seed runs at startup. It offers the users of the aclfile or the user directives to the cluster, which may adopt
// them, and then installs the cluster's users. joined is set if the node has joined its cluster since it started.
func (m *Manager) Seed(ctx context.Context, joined bool) error {
	v := m.Accounts.config.Load()
	users, err := m.Accounts.InitialUsers()
	if v.ACLFileWatch && joined {
		if err := m.recordJoiningFile(users); err != nil {
			return err
		}
	}
	stored := m.Cluster.Users()
	m.Accounts.applyUsers(stored) // so that a file that opens the default user is reported
	if err == nil {
		err = m.checkInitialUsers(users, stored)
	}
	// A faulty file reaches all nodes at once, and must not keep them from restarting. WatchACLFile reports it.
	keepsStored := v.ACLFileWatch && stored != nil && (err != nil || len(users) == 0)
	if err != nil && !keepsStored {
		return err
	}
	if v.ACLFile != "" && len(users) == 0 && v.RequirePass == "" && !keepsStored { // accepted as in Redis, where ACL SAVE fills such a file later
		m.Log.Warn("the aclfile has no users, so it sets no password for the default user", "file", m.Accounts.aclFile())
	}
	lines := make([][]byte, len(users))
	for i, u := range users {
		lines[i] = []byte(u.Name + " " + u.StoredRules())
	}
	hasFiles := v.ACLFile != "" || v.UserLines
	if keepsStored {
		lines, hasFiles = stored.Lines(), stored.FromFiles
	}
	current, err := m.Cluster.SeedUsers(ctx, lines, hasFiles)
	if err != nil {
		return err
	}
	m.Accounts.applyUsers(m.Cluster.Users())
	if m.Accounts.outdated.Store(!current); !current {
		m.Log.Warn("cannot get the current ACL users from a leader: using this node's saved users until one is reachable")
	}
	if !v.ACLFileWatch {
		m.warnOfIgnoredUsers(users, hasFiles)
	}
	m.warnOfIgnoredPassword(v)
	return nil
}

// checkInitialUsers returns an error if the cluster would adopt users whose rules its feature level does not allow.
func (m *Manager) checkInitialUsers(users []*acl.User, stored *cluster.Users) error {
	v := m.Cluster.View()
	isAlone := v != nil && len(v.Document.Nodes) == 1
	if stored != nil && !isAlone { // the cluster keeps its users
		return nil
	}
	if err := checkUserLevels(v, m.Self, users); err != nil {
		return fmt.Errorf("%w; until then, remove the rule from this node's files", err)
	}
	return nil
}

// Renew fetches and installs the latest users if those from startup may be outdated. It retries every second until
// it succeeds or ctx ends.
func (m *Manager) Renew(ctx context.Context) {
	for m.Accounts.outdated.Load() && ctx.Err() == nil {
		users, err := m.Cluster.LatestUsers(ctx)
		if err == nil {
			m.Take(users)
			m.Accounts.outdated.Store(false)
			return
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// SetConfig implements CONFIG SET. If the cluster metadata defines the default user, requirepass and
// requirepass-previous change that user's passwords on all nodes. The cluster is updated first, without holding up other
// configuration changes, because that can take seconds. If the local change then fails, the user is restored.
func (m *Manager) SetConfig(pairs []config.Pair, local bool) error {
	i := slices.IndexFunc(pairs, func(p config.Pair) bool {
		return strings.EqualFold(p.Name, "requirepass") || strings.EqualFold(p.Name, "requirepass-previous")
	})
	if i < 0 || !m.Accounts.definesDefault() {
		return m.Accounts.config.Set(pairs, local)
	}
	if err := m.Accounts.config.Check(pairs, local); err != nil {
		return err
	}
	var before, after *acl.User
	err := m.changeDefault(func(u *acl.User) (*acl.User, error) {
		before, after = u, m.withPasswordsOf(pairs, u)
		return after, nil
	})
	if err != nil {
		return &config.SetError{Name: pairs[i].Name, Reason: err}
	}
	if err = m.Accounts.config.Set(pairs, local); err == nil {
		return nil
	}
	undo := m.changeDefault(func(u *acl.User) (*acl.User, error) {
		if u.String() != after.String() {
			return u, nil // a concurrent change has replaced the user
		}
		return before, nil
	})
	if undo != nil {
		err = errors.Join(err, fmt.Errorf("undoing: %w", undo))
	}
	return err
}

// withPasswordsOf returns the default user u with the changes of requirepass and requirepass-previous among pairs. A new
// requirepass keeps u's previous password only if this node's requirepass-previous shows it. That directive may be outdated,
// so it never adds a password.
func (m *Manager) withPasswordsOf(pairs []config.Pair, u *acl.User) *acl.User {
	own := passwordsOf(m.Accounts.config.Load())
	if own.previous != own.current {
		u = u.AssumePrevious(own.previous)
	}
	set := map[string]string{}
	for _, p := range pairs {
		set[strings.ToLower(p.Name)] = p.Value
	}
	current, setsCurrent := set["requirepass"]
	previous, setsPrevious := set["requirepass-previous"]
	switch {
	case !setsPrevious && u.HasPrevious(own.previous):
		return u.WithPassword(current)
	case !setsCurrent:
		return u.WithPrevious(previous)
	}
	return passwords{current, previous}.applyTo(u)
}

// changeDefault is Change for the default user alone.
func (m *Manager) changeDefault(change func(*acl.User) (*acl.User, error)) error {
	list := func() []*acl.User { return []*acl.User{m.Accounts.Default()} }
	return m.Change(context.Background(), list, func(users []*acl.User) (_ []*acl.User, err error) {
		users[0], err = change(users[0])
		return users, err
	})
}

// checkUserLevels returns an error if another node of the cluster could not enforce the rules of one of the users. This
// node's own entry may still have the level of its previous release.
func checkUserLevels(v *cluster.View, self string, users []*acl.User) error {
	if v == nil {
		return nil
	}
	if i := slices.IndexFunc(users, func(u *acl.User) bool { return u.Level() > cluster.LastAutomaticLevel }); i >= 0 {
		return v.Document.RequireLevel(users[i].Level(), fmt.Sprintf("a rule of user '%s'", users[i].Name))
	}
	for _, n := range v.Document.Nodes {
		i := slices.IndexFunc(users, func(u *acl.User) bool { return u.Level() > n.FeatureLevel })
		if i >= 0 && n.State != cluster.NodeGone && string(n.ID) != self {
			return fmt.Errorf("node %s does not support the database rules or limits of user '%s' yet: upgrade all nodes to this release first", n.Client, users[i].Name)
		}
	}
	return nil
}
