package accounts

//lint:file-ignore ST1005 some messages are redis-server's, to the letter

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/storage/datadir"
)

// With aclfile-watch, each node applies its aclfile to the cluster when the file differs from the one that the same node
// applied last. Comparing it with the cluster's users instead would let a node whose file is updated late bring back a
// revoked password, at each poll or restart. For the same reason, a node that joins only records its file.

const (
	// aclFilePollInterval is how often the aclfile is read. A text counts once two polls in a row have seen it, because the
	// file may be written in place.
	aclFilePollInterval = 500 * time.Millisecond
	// aclFileApplyTimeout limits one attempt to apply the file.
	aclFileApplyTimeout = 15 * time.Second
)

var errNoDeclaredUsers = errors.New("the file has no users; to remove all others, declare only the default user")

// WatchACLFile applies the aclfile whenever it changes, until ctx ends.
func (m *Manager) WatchACLFile(ctx context.Context) {
	var seen, applied string
	var declared []*acl.User // of applied
	var compared *cluster.Users
	for range background.Every(ctx, aclFilePollInterval, nil) {
		text, err := config.ReadText(m.Accounts.aclFile())
		if err == nil && text != seen {
			seen = text
			continue
		}
		if err == nil && (text != applied || text == "") {
			var users []*acl.User
			if users, err = m.applyACLFile(ctx, text); err == nil {
				applied, declared, compared = text, users, nil
			}
		}
		if ctx.Err() == nil {
			m.reportACLFile(err)
		}
		if stored := m.Cluster.Users(); err == nil && stored != nil && (compared == nil || compared.Version != stored.Version) {
			compared = stored
			m.Take(stored)
			m.reportDifferences(m.differingUsers(stored, m.withProtectedDefault(declared)))
		}
	}
}

// reportDifferences records the names of the users that differ between the watched aclfile and the cluster, and warns when
// they begin to differ.
func (m *Manager) reportDifferences(names []string) {
	if differed := m.Accounts.fileDiffers.Swap(len(names) > 0); len(names) > 0 && !differed {
		m.Log.Warn("this node's aclfile is not in effect: the cluster has other users. Update the file, or apply it with ACL LOAD on this node",
			"file", m.Accounts.aclFile(), "users", joinSome(names), "count", len(names))
	}
}

// FileDiffers reports whether the cluster's users differ from those of the watched aclfile.
func (a *Registry) FileDiffers() bool { return a.fileDiffers.Load() }

// reportACLFile records why the watched aclfile is not in effect, or that it is if err is nil. It logs each new reason.
func (m *Manager) reportACLFile(err error) {
	if err == nil {
		m.Accounts.fileProblem.Store(nil)
		return
	}
	reason := err.Error()
	if previous := m.Accounts.fileProblem.Swap(&reason); previous == nil || *previous != reason {
		m.Log.Warn("cannot apply the aclfile; keeping the current users", "file", m.Accounts.aclFile(), "error", err)
	}
}

// FileUnusable reports whether the watched aclfile could not be applied.
func (a *Registry) FileUnusable() bool { return a.fileProblem.Load() != nil }

// digestOf identifies the users of an aclfile in this cluster.
func (m *Manager) digestOf(declared []*acl.User) string {
	sorted := slices.SortedFunc(slices.Values(declared), func(a, b *acl.User) int { return strings.Compare(a.Name, b.Name) })
	return fmt.Sprintf("%x", sha256.Sum256([]byte(m.Cluster.ClusterID()+"\n"+acl.WriteFile(sorted))))
}

// recordJoiningFile records the aclfile of a node that has just joined as applied, because it may be older than the cluster's
// users. declared is empty if the file is unusable. The first usable one is then only recorded too.
func (m *Manager) recordJoiningFile(declared []*acl.User) error {
	if err := datadir.SetAppliedUsers(m.Accounts.config.Load().Dir, m.digestOf(declared)); err != nil {
		return fmt.Errorf("record the aclfile of the joining node: %w", err)
	}
	return nil
}

// applyACLFile replaces the cluster's users with those in text, unless they are the ones that this node applied last, and
// returns them. A standby keeps the users of its source.
func (m *Manager) applyACLFile(ctx context.Context, text string) ([]*acl.User, error) {
	declared, err := m.Accounts.Rules().ReadFile(m.Accounts.aclFile(), text)
	if err != nil {
		return nil, err
	}
	if len(declared) == 0 {
		return nil, errNoDeclaredUsers
	}
	dir, digest := m.Accounts.config.Load().Dir, m.digestOf(declared)
	switch datadir.AppliedUsers(dir) {
	case digest:
		return declared, nil
	case m.digestOf(nil):
		return declared, m.recordJoiningFile(declared)
	}
	ctx, cancel := context.WithTimeout(ctx, aclFileApplyTimeout)
	defer cancel()
	latest, err := m.Cluster.LatestUsers(ctx) // outdated users could equal the file by chance
	if err != nil {
		return nil, err
	}
	keptDefault := false
	err = m.Change(ctx, m.Accounts.List, func(current []*acl.User) ([]*acl.User, error) {
		own := m.withProtectedDefault(declared)
		keptDefault = len(own) > len(declared)
		own = slices.DeleteFunc(own, func(u *acl.User) bool { return isFollowed(latest, u.Name) })
		return append(own, slices.DeleteFunc(current, func(u *acl.User) bool { return !isFollowed(latest, u.Name) })...), nil
	})
	if err != nil {
		return nil, err
	}
	m.Log.Info("applied the aclfile to the cluster", "file", m.Accounts.aclFile(), "users", len(declared))
	if keptDefault {
		m.Log.Warn("keeping the default user, which the aclfile lacks: without it, clients would get all permissions without a password. "+
			"Declare it in the file", "file", m.Accounts.aclFile())
	}
	if err := datadir.SetAppliedUsers(dir, digest); err != nil {
		m.Log.Warn("cannot record that the aclfile was applied, so the next start applies it again", "error", err)
	}
	return declared, nil
}

// withProtectedDefault returns a copy of declared, with the cluster's default user added if its omission would give clients
// all permissions without a password. The file may be half written.
func (m *Manager) withProtectedDefault(declared []*acl.User) []*acl.User {
	users := slices.Clone(declared)
	hasPassword := m.Accounts.startedWithPassword && m.Accounts.config.Load().RequirePass != ""
	if !hasPassword && m.Accounts.definesDefault() && !slices.ContainsFunc(users, func(u *acl.User) bool { return u.Name == acl.DefaultName }) {
		users = append(users, m.Accounts.Default())
	}
	return users
}

// isFollowed reports whether a standby has copied the named user from its source. users may be nil.
func isFollowed(users *cluster.Users, name string) bool {
	return users != nil && slices.Contains(users.Followed, string([]rune(name)))
}

// maxNamesInWarning limits the user names in a warning.
const maxNamesInWarning = 20

func joinSome(names []string) string {
	return strings.Join(names[:min(len(names), maxNamesInWarning)], " ")
}

// differingUsers returns the sorted names of the users that differ between the installed users of the cluster, which are
// stored, and configured. It omits those that a standby has from its source.
func (m *Manager) differingUsers(stored *cluster.Users, configured []*acl.User) []string {
	differing := map[string]bool{}
	for _, line := range stored.Lines() {
		name, _, _ := strings.Cut(string(line), " ")
		differing[name] = true
	}
	for _, u := range configured {
		current := m.Accounts.Find(u.Name)
		differing[u.Name] = current == nil || current.String() != u.String()
	}
	maps.DeleteFunc(differing, func(name string, differs bool) bool { return !differs || isFollowed(stored, name) })
	return slices.Sorted(maps.Keys(differing))
}

// warnOfIgnoredUsers warns if the cluster's users differ from those of this node's files, which were therefore ignored.
// hasFiles is false if the node has neither an aclfile nor user directives.
func (m *Manager) warnOfIgnoredUsers(configured []*acl.User, hasFiles bool) {
	stored := m.Cluster.Users()
	if stored == nil || !hasFiles && !stored.FromFiles {
		return
	}
	if names := m.differingUsers(stored, configured); len(names) > 0 {
		m.Log.Warn("ignoring this node's user directives or aclfile: the cluster keeps its stored users, which differ. "+
			"Change them with ACL SETUSER, ACL DELUSER or ACL LOAD, or set aclfile-watch yes",
			"users", joinSome(names), "count", len(names))
	}
}

// warnOfIgnoredPassword warns if the cluster stores a default user whose passwords are not the configured ones, as after a
// rotation by restarts.
func (m *Manager) warnOfIgnoredPassword(v *config.Values) {
	stored := m.Accounts.Default()
	if v.RequirePass != "" && passwordsOf(v).applyTo(stored).String() != stored.String() {
		m.Log.Warn("ignoring requirepass and requirepass-previous: the cluster stores a default user with other passwords. " +
			"Change them with CONFIG SET requirepass, ACL SETUSER or the aclfile")
	}
}

// configuredUsers parses the user directives.
func (a *Registry) configuredUsers(list []config.User) (users []*acl.User, err error) {
	for _, u := range list {
		err := acl.CheckName(u.Name)
		if err == nil {
			var made *acl.User
			made, err = a.Rules().ReadDirective(u.Name, u.Rules)
			users = append(users, made)
		}
		if wrong, ok := errors.AsType[*acl.RuleError](err); ok {
			err = errors.New(wrong.Redacted())
		}
		if err != nil {
			return nil, fmt.Errorf("%s: user %.100s: %w", u.At, u.Name, err)
		}
	}
	return users, nil
}

// InitialUsers returns the users of the aclfile, or else those of the user directives.
func (a *Registry) InitialUsers() ([]*acl.User, error) {
	if a.config.Load().ACLFile != "" {
		return a.ReadUsers()
	}
	return a.configuredUsers(a.config.Load().Users)
}

// ReadUsers reads and parses the aclfile, without installing its users.
func (a *Registry) ReadUsers() ([]*acl.User, error) {
	path := a.aclFile()
	text, err := config.ReadText(path)
	if err != nil {
		return nil, fmt.Errorf("Error loading ACLs, opening file '%s': %w", path, err)
	}
	return a.Rules().ReadFile(path, text)
}

// WriteUsers replaces the aclfile with the current users.
func (a *Registry) WriteUsers() error {
	return config.ReplaceFile(a.aclFile(), acl.WriteFile(a.List()))
}

// aclFile returns the path of the aclfile, resolved against the data directory.
func (a *Registry) aclFile() string {
	v := a.config.Load()
	if filepath.IsAbs(v.ACLFile) {
		return v.ACLFile
	}
	return filepath.Join(v.Dir, v.ACLFile)
}
