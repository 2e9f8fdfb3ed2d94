package accounts

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// A node applies an item of its files to the cluster when the item differs from the one that the same node applied last. Comparing it
// with the cluster's users instead would let a node whose files are updated late bring back a revoked password at each restart. For the
// same reason, a node that joins only records its files, unless the cluster has no users. If another node has applied the same edit
// (metadata.FileHistory), this one only records it too, because commands may have changed the users since.
//
// The items are separate, so that adding a user to a file does not undo a later CONFIG SET requirepass.
//
// If requirepass or all users disappear from the files, that is a change only for a node that is alone. Otherwise a mistake on one node
// would open all, or lock their clients out. The item stays in the record, so that its return undoes no later change.
const (
	itemUsers    = datadir.UsersItem
	itemDefault  = "default"
	itemPassword = "requirepass"
	itemPrevious = "requirepass-previous"
)

const (
	// startTimeout limits how long changed files delay the start of a node, and applyTimeout each later attempt to apply them.
	startTimeout = 3 * time.Second
	applyTimeout = 15 * time.Second
	// retryInterval is the time between those attempts.
	retryInterval = time.Second
)

// declaration is what a node's files specify.
type declaration struct {
	users       []*acl.User // sorted by name, without the default user
	defaultUser *acl.User   // nil unless it is declared
	// isRedundant is set if defaultUser only repeats requirepass.
	isRedundant bool
	passwords   passwords
	// unusable is set if the aclfile is faulty, so that only the passwords are known.
	unusable bool
}

func newDeclaration(users []*acl.User, v *config.Values) *declaration {
	d := &declaration{passwords: passwordsOf(v), isRedundant: v.RedundantUser != nil && v.ACLFile == ""}
	for _, u := range users {
		if u.Name == acl.DefaultName {
			d.defaultUser = u
		} else {
			d.users = append(d.users, u)
		}
	}
	sortUsers(d.users)
	return d
}

// all returns the declared users, including the default one.
func (d *declaration) all() []*acl.User {
	if d.defaultUser == nil {
		return d.users
	}
	return append(slices.Clone(d.users), d.defaultUser)
}

// digests returns a digest of each item that is known, with "" for one that is not set.
func (d *declaration) digests() map[string]string {
	digests := map[string]string{itemPassword: acl.Digest(d.passwords.current), itemPrevious: acl.Digest(d.passwords.previous)}
	if d.unusable {
		return digests
	}
	digests[itemUsers], digests[itemDefault] = "", ""
	if len(d.users) > 0 {
		digests[itemUsers] = digestOf(d.users...)
	}
	if d.defaultUser != nil {
		digests[itemDefault] = digestOf(d.defaultUser)
	}
	return digests
}

func digestOf(users ...*acl.User) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(acl.WriteFile(users))))
}

// changedSince returns the items that differ from a record.
func (d *declaration) changedSince(record map[string]string) map[string]bool {
	changed := map[string]bool{}
	for item, digest := range d.digests() {
		if record[item] != digest && record[item] != datadir.UnknownDigest {
			changed[item] = true
		}
	}
	return changed
}

// firstItems returns the items that apply if the node has no record of its own files.
func (m *Manager) firstItems(d *declaration, stored *metadata.Users, joined bool) map[string]bool {
	set := d.changedSince(nil)
	if stored == nil {
		return set
	}
	items := map[string]bool{}
	if joined {
		return items
	}
	// The node was upgraded. Its files may have been out of date for long, unless it is alone and has loaded them at each start.
	if v := m.Cluster.View(); len(v.Metadata.Nodes) == 1 && len(d.all()) > 0 {
		items[itemUsers], items[itemDefault] = true, set[itemDefault]
	}
	items[itemPassword] = set[itemPassword] && d.defaultUser == nil && m.Accounts.Default().AnyPassword()
	maps.DeleteFunc(items, func(_ string, applies bool) bool { return !applies })
	return items
}

// defaultAfter returns the default user u with the changed items of a declaration. record has the digests before the change.
func (m *Manager) defaultAfter(u *acl.User, d *declaration, changed map[string]bool, record map[string]string) *acl.User {
	own := passwordsOf(m.Accounts.config.Load())
	switch {
	case changed[itemDefault] && d.defaultUser != nil && !d.isRedundant:
		return d.defaultUser
	case !m.Accounts.definesDefault():
		return u // it follows this node's directives, until storePassword
	case changed[itemDefault] && d.isRedundant:
		return d.passwords.applyTo(d.defaultUser)
	case changed[itemDefault] && d.passwords.current != "" && own.current != "":
		return own.defaultUser(acl.Rules{Commands: m.Accounts.commands})
	case changed[itemPassword] && d.passwords.current != "":
		return d.passwords.applyTo(u)
	case changed[itemPassword] && slices.Contains(u.Passwords(), record[itemPassword]):
		// Only the removal of a password that is in force has an effect. A file may just have been cleaned of an outdated one.
		if current, _ := u.Rotation(); len(current) > 1 || current[0] != record[itemPassword] {
			return u.WithoutPassword(record[itemPassword]) // a command has set another one
		}
		if d.defaultUser != nil {
			return u.WithPasswordsOf(d.defaultUser)
		}
		return passwords{}.applyTo(u)
	case changed[itemPrevious]:
		return u.WithPrevious(d.passwords.previous)
	}
	return u // also if its declaration was removed: that must not open the cluster, because the file may be half written
}

// omittedItems returns the recorded items that have disappeared from the configuration, and for each whether the cluster still has it.
func (m *Manager) omittedItems() map[string]bool {
	v, record, items := m.Accounts.config.Declared(), m.Applied.Load(), map[string]bool{}
	if v.Omits(itemPassword) && record.Users[itemPassword] != "" {
		items[itemPassword] = !m.Accounts.Default().AnyPassword()
	}
	if v.ACLFile == "" && len(v.Users) == 0 && v.RedundantUser == nil && record.DeclaresUsers() {
		items[itemUsers] = m.Accounts.Len() > 1
	}
	return items
}

// keptItems returns the items that the cluster keeps although they have disappeared from the configuration.
func (m *Manager) keptItems(d *declaration) map[string]bool {
	if v := m.Cluster.View(); v == nil || len(v.Metadata.Nodes) <= 1 {
		return nil
	}
	kept := m.omittedItems()
	if d.defaultUser != nil && d.changedSince(m.Applied.Load().Users)[itemDefault] {
		delete(kept, itemPassword) // the declaration replaces it
	}
	maps.DeleteFunc(kept, func(_ string, inForce bool) bool { return !inForce })
	return kept
}

// warnOfKept names the ways to remove the result of keptItems.
func (m *Manager) warnOfKept(kept map[string]bool) {
	if kept[itemPassword] {
		m.Log.Warn("keeping the cluster's password, although requirepass has disappeared from this node's configuration; " +
			"to remove it, give requirepass an empty value with CONFIG SET or in the file")
	}
	if kept[itemUsers] {
		m.Log.Warn("keeping the cluster's users, although this node's configuration no longer has an aclfile or any user directive; " +
			"remove them with ACL DELUSER")
	}
}

// forgetRemoved clears the record of each omitted item that the cluster no longer has, so that it applies if it returns to the files.
func (m *Manager) forgetRemoved() {
	for item, inForce := range m.omittedItems() {
		if !inForce {
			m.record(map[string]string{item: ""})
		}
	}
}

// editsSince returns the edits that lead from a record to the given digests.
func editsSince(record, digests map[string]string) map[string]metadata.FileEdit {
	edits := map[string]metadata.FileEdit{}
	for item, digest := range digests {
		if digest != record[item] {
			edits[item] = metadata.NewFileEdit(record[item], digest)
		}
	}
	return edits
}

// repeatedItems returns the items whose edits another node has applied. A node that is alone follows its files.
func (m *Manager) repeatedItems(edits map[string]metadata.FileEdit) map[string]bool {
	v := m.Cluster.View()
	if v == nil || len(v.Metadata.Nodes) <= 1 {
		return nil
	}
	repeated := map[string]bool{}
	for item, edit := range edits {
		if v.Metadata.FileHistory.Has(item, edit) {
			repeated[item] = true
		}
	}
	return repeated
}

// applyFiles applies the changed items of a declaration to the cluster, and records it. A standby keeps the users of its source.
func (m *Manager) applyFiles(ctx context.Context, d *declaration, joined bool) error {
	record, kept := m.Applied.Load().Users, m.keptItems(d)
	edits := editsSince(record, d.digests())
	var repeated map[string]bool
	changedItems := func() map[string]bool {
		if stored := m.Accounts.installed(); record == nil || joined || stored == nil {
			return m.firstItems(d, stored, joined)
		}
		items := d.changedSince(record)
		repeated = m.repeatedItems(edits)
		maps.DeleteFunc(items, func(item string, _ bool) bool { return kept[item] || repeated[item] })
		return items
	}
	var changed map[string]bool
	if len(changedItems()) > 0 {
		err := m.Change(ctx, m.Accounts.List, func(current []*acl.User) ([]*acl.User, error) {
			changed = changedItems() // another new node may have been faster
			defaultUser := m.defaultAfter(m.Accounts.Default(), d, changed, record)
			return m.replaceOwn(current, d.users, defaultUser, changed[itemUsers]), nil
		})
		if err != nil {
			return err
		}
	}
	maps.DeleteFunc(edits, func(item string, _ metadata.FileEdit) bool { return !changed[item] })
	if err := m.Cluster.RecordFileEdits(ctx, edits); err != nil {
		return err
	}
	if len(changed) > 0 {
		m.Log.Info("applied this node's configuration to the cluster's users", "changed", slices.Sorted(maps.Keys(changed)))
	}
	if len(repeated) > 0 {
		m.Log.Info("keeping the cluster's users: another node has already applied the change of this node's configuration",
			"changed", slices.Sorted(maps.Keys(repeated)))
	}
	m.warnOfKept(kept)
	digests := d.digests()
	maps.DeleteFunc(digests, func(item, _ string) bool { return kept[item] })
	if d.unusable && (record == nil || joined) {
		digests[itemUsers], digests[itemDefault] = datadir.UnknownDigest, datadir.UnknownDigest
	}
	m.record(digests)
	return nil
}

// replaceOwn returns current with another default user and, if replacesAll is set, with declared in place of all others. It keeps
// the users that a standby has from its source.
func (m *Manager) replaceOwn(current, declared []*acl.User, defaultUser *acl.User, replacesAll bool) []*acl.User {
	stored := m.Accounts.installed()
	next := []*acl.User{defaultUser}
	if replacesAll {
		next = append(next, declared...)
	}
	next = slices.DeleteFunc(next, func(u *acl.User) bool { return isFollowed(stored, u.Name) })
	for _, u := range current {
		if isFollowed(stored, u.Name) || !replacesAll && u.Name != acl.DefaultName {
			next = append(next, u)
		}
	}
	return next
}

// record saves the digests of some items as applied.
func (m *Manager) record(digests map[string]string) {
	err := m.Applied.Update(func(f *datadir.AppliedFiles) {
		all := map[string]string{}
		maps.Copy(all, f.Users)
		maps.Copy(all, digests)
		f.Users = all
	})
	if err != nil {
		m.Log.Warn("cannot record that the users of the configuration were applied, so the next start applies them again", "error", err)
	}
}

// recordCurrent records items whose contents a command has just loaded from the files, or written to them. Other nodes may get
// the same files.
func (m *Manager) recordCurrent(ctx context.Context, digests map[string]string) {
	record, edits := m.Applied.Load().Users, map[string]metadata.FileEdit{}
	for item, digest := range digests {
		edits[item] = metadata.NewFileEdit(record[item], digest)
	}
	if err := m.Cluster.RecordFileEdits(ctx, edits); err != nil {
		m.Log.Warn("cannot record in the cluster that this node's files are applied, so a node with the same files applies them again", "error", err)
	}
	m.record(digests)
}

// recordUsers calls recordCurrent for the users of a declaration, but not its passwords.
func (m *Manager) recordUsers(ctx context.Context, d *declaration) {
	digests := d.digests()
	m.recordCurrent(ctx, map[string]string{itemUsers: digests[itemUsers], itemDefault: digests[itemDefault]})
}

// readFiles returns the declaration of a starting node.
func (m *Manager) readFiles() (*declaration, error) {
	v := m.Accounts.config.Declared()
	users, err := m.Accounts.InitialUsers()
	// A faulty file reaches all nodes at once, and must not keep them from restarting. WatchACLFile reports it.
	if v.ACLFileWatch && m.Cluster.Users() != nil && (err != nil || len(users) == 0) {
		return &declaration{passwords: passwordsOf(v), unusable: true}, nil
	}
	return newDeclaration(users, v), err
}

// Start installs the cluster's users, after applying this node's files if they have changed. joined is set if the node has just
// joined, and current if it has the latest metadata. Without a quorum it leaves the rest to Run, unless the cluster has no users yet.
func (m *Manager) Start(ctx context.Context, joined, current bool) error {
	stored := m.Cluster.Users()
	if current {
		m.Accounts.applyUsers(stored)
	} else {
		m.Accounts.applyUsers(withDefault(stored, m.Applied.Load().DefaultUser))
	}
	d, err := m.readFiles()
	if err != nil {
		return err
	}
	m.pending, m.joined = d, joined
	switch {
	case stored == nil && len(d.all()) > 0:
		if _, err = m.Cluster.LatestUsers(ctx); err == nil {
			err = m.catchUp(ctx)
		}
	case current:
		limited, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		if err = m.catchUp(limited); limited.Err() != nil {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("apply the users of this node's configuration: %w", err)
	}
	if m.Accounts.outdated.Store(m.pending != nil); m.pending != nil {
		m.Log.Warn("cannot get the current ACL users from a leader: using this node's saved users until one is reachable")
	}
	return nil
}

// withDefault returns saved users, which may be nil, with the last known line of the default user, which may be empty. Without a
// leader, a node has only the metadata of its last checkpoint, which may be older than the password. The result has version 0, so
// that any users of the metadata replace it.
func withDefault(saved *metadata.Users, line []byte) *metadata.Users {
	if len(line) == 0 {
		return saved
	}
	users := &metadata.Users{List: []metadata.User{{Line: line}}}
	if saved != nil {
		users.List = append(users.List, slices.DeleteFunc(slices.Clone(saved.List), func(u metadata.User) bool {
			return storedName(u) == acl.DefaultName
		})...)
	}
	slices.SortFunc(users.List, func(a, b metadata.User) int { return strings.Compare(storedName(a), storedName(b)) })
	return users
}

// recordDefault saves the default user that is in force.
func (m *Manager) recordDefault() {
	err := m.Applied.Update(func(f *datadir.AppliedFiles) {
		f.DefaultUser, _ = findStoredUser(m.Accounts.installed(), acl.DefaultName)
	})
	if err != nil {
		m.Log.Warn("cannot record the default user in the data directory", "error", err)
	}
}

// catchUp applies the declaration of a starting node. The node must have fetched the latest metadata.
func (m *Manager) catchUp(ctx context.Context) error {
	m.Take(m.Cluster.Users())
	isNew := m.joined || m.Applied.Load().Users == nil
	if err := m.applyFiles(ctx, m.pending, m.joined); err != nil {
		return err
	}
	if err := m.storePassword(ctx); err != nil {
		return err
	}
	if isNew && !m.Accounts.config.Load().ACLFileWatch {
		m.warnOfIgnored(m.pending)
	}
	m.recordDefault()
	m.pending = nil
	return nil
}

// lacksPassword reports whether this node has a password for the default user, and the metadata has no such user.
func (m *Manager) lacksPassword() bool {
	return !m.Accounts.definesDefault() && !m.Accounts.Default().AnyPassword()
}

// storePassword stores the default user if it has a password only on this node, so that all nodes and the backups have it.
func (m *Manager) storePassword(ctx context.Context) error {
	if !m.lacksPassword() || m.Cluster.View() == nil {
		return nil
	}
	list := func() []*acl.User { return []*acl.User{m.Accounts.Default()} }
	return m.Change(ctx, list, func(users []*acl.User) ([]*acl.User, error) {
		if m.lacksPassword() {
			users[0] = users[0].WithPasswordsOf(users[0]) // a copy counts as changed
		}
		return users, nil
	})
}

// Run completes what Start has left. With aclfile-watch, it then watches the file until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	for m.pending != nil {
		attempt, cancel := context.WithTimeout(ctx, applyTimeout)
		_, err := m.Cluster.LatestUsers(attempt)
		if err == nil {
			err = m.catchUp(attempt)
		}
		cancel()
		if errors.Is(err, metadata.ErrRefused) {
			m.Log.Error("cannot apply the users of this node's configuration; keeping the cluster's", "error", err)
			break
		}
		if err != nil && backoff.Sleep(ctx, retryInterval) != nil {
			return
		}
	}
	m.Accounts.outdated.Store(false)
	m.Follow(ctx)
	if m.Accounts.config.Load().ACLFileWatch {
		m.WatchACLFile(ctx)
	}
}

// Follow installs the users of this node's metadata. It must be called after each change of that.
func (m *Manager) Follow(ctx context.Context) {
	if m.Accounts.outdated.Load() { // the node may be replaying older versions; Run installs the latest
		return
	}
	m.Take(m.Cluster.Users())
	_ = m.storePassword(ctx) // the next call retries
	m.recordDefault()
	m.forgetRemoved()
}

// LoadFile implements ACL LOAD: it applies the whole aclfile, changed or not. If the file lacks the default user, that user gets
// all permissions again, and keeps its password unless that came from the file.
func (m *Manager) LoadFile(ctx context.Context) error {
	users, err := m.Accounts.ReadUsers()
	if err != nil {
		return fmt.Errorf("%w. WARNING: ACL errors detected, no change to the previously active ACL rules was performed", err)
	}
	d, recorded := newDeclaration(users, m.Accounts.config.Load()), m.Applied.Load().Users[itemDefault]
	wasDeclared := recorded != "" && recorded != datadir.UnknownDigest
	err = m.Change(ctx, m.Accounts.List, func([]*acl.User) ([]*acl.User, error) {
		u, initial := m.Accounts.Default(), d.passwords.defaultUser(acl.Rules{Commands: m.Accounts.commands})
		switch {
		case d.defaultUser != nil:
			u = d.defaultUser
		case !m.Accounts.definesDefault() || isFollowed(m.Accounts.installed(), acl.DefaultName):
		case wasDeclared || len(u.Passwords()) == 0:
			u = initial
		default:
			u = initial.WithPasswordsOf(u)
		}
		return append(slices.Clone(d.users), u), nil
	})
	if err == nil {
		m.recordUsers(ctx, d)
	}
	return err
}

// SaveFile implements ACL SAVE. The new file counts as applied, so that a restart does not undo later changes.
func (m *Manager) SaveFile(ctx context.Context) error {
	users := m.Accounts.List()
	if !m.Accounts.definesDefault() && m.Accounts.Default().AnyPassword() { // declaring it would open it to other machines
		users = slices.DeleteFunc(slices.Clone(users), func(u *acl.User) bool { return u.Name == acl.DefaultName })
	}
	if err := config.ReplaceFile(m.Accounts.aclFile(), acl.WriteFile(users)); err != nil {
		return err
	}
	m.recordUsers(ctx, newDeclaration(users, m.Accounts.config.Load()))
	return nil
}

// RecordRewrite counts the configuration file as applied, after CONFIG REWRITE has written it.
func (m *Manager) RecordRewrite(ctx context.Context) {
	v := m.Accounts.config.Declared()
	users, err := m.Accounts.configuredUsers(v)
	d := newDeclaration(users, v)
	d.unusable = err != nil || m.Accounts.config.Load().ACLFile != ""
	m.recordCurrent(ctx, d.digests())
}
