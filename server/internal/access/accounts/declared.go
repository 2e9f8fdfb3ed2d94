package accounts

//lint:file-ignore ST1005 some messages are redis-server's, to the letter

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// aclFilePollInterval is how often a watched aclfile is read. A text counts once two polls in a row have seen it, because the
// file may be written in place.
const aclFilePollInterval = 500 * time.Millisecond

var errNoDeclaredUsers = errors.New("the file has no users; to remove all others, declare only the default user")

// WatchACLFile applies the aclfile whenever it changes, until ctx ends.
func (m *Manager) WatchACLFile(ctx context.Context) {
	var seen, applied string
	var declared *declaration // of applied
	var compared *metadata.Users
	for range background.Every(ctx, aclFilePollInterval, nil) {
		text, err := config.ReadText(m.Accounts.aclFile())
		if err == nil && text != seen {
			seen = text
			continue
		}
		if err == nil && (text != applied || text == "") {
			var d *declaration
			if d, err = m.applyACLFile(ctx, text); err == nil {
				applied, declared, compared = text, d, nil
			}
		}
		if ctx.Err() == nil {
			m.reportACLFile(err)
		}
		if stored := m.Cluster.Users(); err == nil && stored != nil && (compared == nil || compared.Version != stored.Version) {
			compared = stored
			m.Take(stored)
			m.reportDifferences(m.differingUsers(stored, declared))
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

// applyACLFile applies the text of the aclfile, unless it has the users that this node applied last.
func (m *Manager) applyACLFile(ctx context.Context, text string) (*declaration, error) {
	users, err := m.Accounts.Rules().ReadFile(m.Accounts.aclFile(), text)
	if err != nil {
		return nil, err
	}
	if len(users) == 0 {
		return nil, errNoDeclaredUsers
	}
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	d := newDeclaration(users, m.Accounts.config.Declared())
	return d, m.applyFiles(ctx, d, false)
}

// isFollowed reports whether a standby has copied the named user from its source. users may be nil.
func isFollowed(users *metadata.Users, name string) bool {
	return users != nil && slices.Contains(users.Followed, string([]rune(name)))
}

// maxNamesInWarning limits the user names in a warning.
const maxNamesInWarning = 20

func joinSome(names []string) string {
	return strings.Join(names[:min(len(names), maxNamesInWarning)], " ")
}

// differingUsers returns the sorted names of the users that differ between the installed users of the cluster, which are
// stored, and a declaration. It omits those that a standby has from its source, and an undeclared default user.
func (m *Manager) differingUsers(stored *metadata.Users, d *declaration) []string {
	differing := map[string]bool{}
	for _, line := range stored.Lines() {
		name, _, _ := strings.Cut(string(line), " ")
		differing[name] = name != acl.DefaultName
	}
	for _, u := range d.all() {
		current := m.Accounts.Find(u.Name)
		differing[u.Name] = current == nil || current.String() != u.KeepingStartOf(current).String()
	}
	maps.DeleteFunc(differing, func(name string, differs bool) bool { return !differs || isFollowed(stored, name) })
	return slices.Sorted(maps.Keys(differing))
}

// warnOfIgnored warns if a node has only recorded its files, and they set other users or passwords than the cluster has.
func (m *Manager) warnOfIgnored(d *declaration) {
	var names []string
	if len(d.all()) > 0 {
		names = m.differingUsers(m.Accounts.installed(), d)
	}
	u, password := m.Accounts.Default(), d.passwords.current
	if d.defaultUser == nil && password != "" && (u.AnyPassword() || !u.MayLogIn([]byte(password))) {
		names = append(names, acl.DefaultName)
	}
	if len(names) > 0 {
		m.Log.Warn("using the cluster's users and passwords, which differ from this node's configuration; "+
			"change them with ACL SETUSER, ACL LOAD or CONFIG SET requirepass", "users", joinSome(names), "count", len(names))
	}
}

// configuredUsers parses the user directives.
func (a *Registry) configuredUsers(v *config.Values) (users []*acl.User, err error) {
	list := v.Users
	if v.RedundantUser != nil {
		list = append(slices.Clone(list), *v.RedundantUser)
	}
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
	return a.configuredUsers(a.config.Load())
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

// aclFile returns the path of the aclfile, resolved against the data directory.
func (a *Registry) aclFile() string {
	v := a.config.Load()
	if filepath.IsAbs(v.ACLFile) {
		return v.ACLFile
	}
	return filepath.Join(v.Dir, v.ACLFile)
}
