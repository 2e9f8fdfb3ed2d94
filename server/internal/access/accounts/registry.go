package accounts

import (
	"bytes"
	"slices"
	"sort"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// Registry holds this node's current ACL users by name. They come from the cluster metadata. Unless the metadata
// defines the default user, that user follows requirepass. A connection keeps its Account and loads the user for each
// command, so changes take effect immediately.
type Registry struct {
	// Log is this node's ACL LOG.
	Log acl.Log
	// Denied counts denials, indexed by rights.Denial. DeniedDatabase counts those of databases, and DeniedCertificate
	// the certificates that name no enabled user.
	Denied            [rights.DeniedChannel + 1]atomic.Int64
	DeniedDatabase    atomic.Int64
	DeniedCertificate atomic.Int64
	// Audit is nil if auditing is off. It is set before clients connect.
	Audit *Audit

	config         *config.Config
	renames        string // the renamed commands, in the format of rights.WithRenames
	commands       *rights.Table
	defaultAccount *Account // the default user
	peerAccount    *Account // for connections from other nodes, which have already checked permissions
	// stored has the account of each user of the metadata, in the same order. It is replaced under mu.
	stored atomic.Pointer[accountList]
	// outdated is set while the users may be stale. Clients admitted without a password during that time must
	// authenticate as soon as the default user turns out to have one.
	outdated atomic.Bool
	// fileProblem is the reason why the watched aclfile is not in effect, or nil.
	fileProblem atomic.Pointer[string]
	// fileDiffers is set while the watched aclfile is valid, but the cluster has other users.
	fileDiffers atomic.Bool
	// opened is called after each change that lets clients in without a password.
	opened func()

	mu struct {
		lock.Leaf
		users     *metadata.Users
		passwords passwords
	}
}

// Account is a stable reference to an ACL user whose rules may change. Once the user is deleted, the Account stays
// deleted, even if a new user gets the same name.
type Account struct {
	name           string
	user           atomic.Pointer[acl.User]
	deleted        atomic.Bool
	rulesLine      string // the rules that user was parsed from; guarded by Registry.mu
	createdVersion uint64 // distinguishes successive users of one name; guarded by Registry.mu

	_     [64]byte // keeps the writes to usage off the cache line of user
	usage accountUsage
}

// User returns the current state of the user. A deleted user has no permissions.
func (a *Account) User() *acl.User { return a.user.Load() }

// Deleted reports whether the user has been deleted.
func (a *Account) Deleted() bool { return a.deleted.Load() }

// accountList is sorted by name, and never modified.
type accountList []*Account

// find returns the account with the given name, or nil.
func (l accountList) find(name string) *Account {
	if at, found := slices.BinarySearchFunc(l, name, func(a *Account, name string) int { return strings.Compare(a.name, name) }); found {
		return l[at]
	}
	return nil
}

// passwords holds requirepass and requirepass-previous.
type passwords struct{ current, previous string }

func passwordsOf(v *config.Values) passwords { return passwords{v.RequirePass, v.RequirePassPrevious} }

// applyTo returns u with exactly the passwords p.
func (p passwords) applyTo(u *acl.User) *acl.User {
	return u.WithPrevious("").WithPassword(p.current).WithPrevious(p.previous)
}

// defaultUser returns the default user of a node whose cluster metadata does not define that user.
func (p passwords) defaultUser(rules acl.Rules) *acl.User { return p.applyTo(rules.Default("")) }

// NewRegistry returns a registry with only the default user. It calls opened after each change that lets clients in without a password.
func NewRegistry(c *config.Config, commands *rights.Table, renames string, opened func()) *Registry {
	p := passwordsOf(c.Load())
	a := &Registry{config: c, commands: commands, renames: renames, opened: opened}
	rules := acl.Rules{Commands: a.commands}
	a.defaultAccount, a.peerAccount = &Account{name: acl.DefaultName}, &Account{}
	a.defaultAccount.user.Store(p.defaultUser(rules))
	a.peerAccount.user.Store(rules.Default(""))
	a.mu.passwords = p
	a.stored.Store(&accountList{})
	return a
}

// Rules returns the parser for ACL rules under the current configuration.
func (a *Registry) Rules() acl.Rules {
	return acl.Rules{Commands: a.commands, AllChannels: a.config.Load().ACLPubSubDefault == "allchannels"}
}

// Default returns the default user.
func (a *Registry) Default() *acl.User { return a.defaultAccount.User() }

// allowsAnonymous reports whether new clients are authenticated without a password. They stay authenticated if a
// password is set later.
func (a *Registry) allowsAnonymous() bool { return a.Default().Open() && !a.outdated.Load() }

// account returns the account of the user with the given name, or nil.
func (a *Registry) account(name string) *Account {
	if name == acl.DefaultName {
		return a.defaultAccount
	}
	return a.stored.Load().find(name)
}

// enabledAccount returns the account of the enabled user with the given name, or nil.
func (a *Registry) enabledAccount(name string) *Account {
	if account := a.account(name); account != nil && account.User().IsOn() {
		return account
	}
	return nil
}

// all returns the accounts of all users, including the default one.
func (a *Registry) all() accountList {
	list := *a.stored.Load()
	if list.find(acl.DefaultName) != nil {
		return list
	}
	at := sort.Search(len(list), func(i int) bool { return list[i].name > acl.DefaultName })
	return slices.Concat(list[:at], accountList{a.defaultAccount}, list[at:])
}

// Len returns the number of users, including the default one.
func (a *Registry) Len() int {
	list := *a.stored.Load()
	if list.find(acl.DefaultName) != nil {
		return len(list)
	}
	return len(list) + 1
}

// Find returns the user with the given name, or nil.
func (a *Registry) Find(name string) *acl.User {
	if account := a.account(name); account != nil {
		return account.User()
	}
	return nil
}

// List returns all users, sorted by name.
func (a *Registry) List() []*acl.User {
	a.mu.Lock()
	defer a.mu.Unlock()
	accounts := a.all()
	list := make([]*acl.User, len(accounts))
	for i, account := range accounts {
		list[i] = account.User()
	}
	return list
}

// ListNamed returns the existing users with the given names, sorted by name.
func (a *Registry) ListNamed(names []string) (list []*acl.User) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, name := range names {
		if u := a.Find(name); u != nil {
			list = append(list, u)
		}
	}
	sortUsers(list)
	return slices.Compact(list)
}

// Commands returns the table of commands that ACL rules refer to.
func (a *Registry) Commands() *rights.Table { return a.commands }

// applyUsers installs the users of the cluster metadata and reports whether it did. It ignores a version that is not
// newer than the installed one.
func (a *Registry) applyUsers(users *metadata.Users) (changed bool) {
	defer a.reportOpening(a.Default())
	a.mu.Lock()
	defer a.mu.Unlock()
	if users == nil || a.mu.users != nil && users.Version <= a.mu.users.Version {
		return false
	}
	var old []metadata.User
	if a.mu.users != nil {
		old = a.mu.users.List
	}
	before, next := *a.stored.Load(), make(accountList, 0, len(users.List))
	var removed []*Account
	for step := range metadata.DiffUsers(old, users.List) {
		next, before = append(next, before[:step.Kept]...), before[step.Kept:]
		var previous, current *Account
		if step.Old != nil {
			previous, before = before[0], before[1:]
		}
		if step.New != nil {
			current = a.updateLocked(previous, *step.New)
			next = append(next, current)
		}
		if previous != nil && previous != current {
			removed = append(removed, previous)
		}
	}
	a.mu.users = users
	a.stored.Store(&next)
	for _, account := range removed {
		a.removeLocked(account)
	}
	return true
}

// removeLocked handles an account whose user has left the metadata. The default user follows requirepass again.
func (a *Registry) removeLocked(account *Account) {
	rules := acl.Rules{Commands: a.commands}
	if account == a.defaultAccount {
		account.rulesLine = ""
		account.user.Store(a.mu.passwords.defaultUser(rules))
		return
	}
	account.deleted.Store(true)
	account.user.Store(rules.New(account.name))
}

// updateLocked applies the stored form of a user to the account with its name, which may be nil. It returns that account, or a new
// one if the user is new.
func (a *Registry) updateLocked(account *Account, u metadata.User) *Account {
	name, rest, _ := strings.Cut(string(u.Line), " ")
	switch {
	case name == acl.DefaultName:
		account = a.defaultAccount
	case account == nil || account.createdVersion != u.Born:
		account = &Account{name: strings.Clone(name), createdVersion: u.Born}
	}
	if account.rulesLine == rest && rest != "" {
		return account
	}
	account.rulesLine = rest
	user := acl.Rules{Commands: a.commands}.ReadKept(name, rest) // stored rules are complete, so they do not depend on the configuration
	if old := account.user.Swap(user); old != nil && old.Quota.Rate != user.Quota.Rate {
		account.usage.schedule.Store(0)
	}
	return account
}

func storedName(u metadata.User) string {
	name, _, _ := bytes.Cut(u.Line, []byte(" "))
	return string(name)
}

// findStoredUser returns the line of a user of the cluster metadata. users may be nil.
func findStoredUser(users *metadata.Users, name string) (line []byte, found bool) {
	if users == nil {
		return nil, false
	}
	at, found := slices.BinarySearchFunc(users.List, name, func(u metadata.User, name string) int { return strings.Compare(storedName(u), name) })
	if !found {
		return nil, false
	}
	return users.List[at].Line, true
}

// reportOpening calls opened if the default user needs no password, but did before a change.
func (a *Registry) reportOpening(before *acl.User) {
	if !before.Open() && a.Default().Open() {
		a.opened()
	}
}

// SetPasswords applies a changed requirepass and requirepass-previous. They become the default user's unless the cluster metadata defines that user.
func (a *Registry) SetPasswords(v *config.Values) {
	p := passwordsOf(v)
	defer a.reportOpening(a.Default())
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.passwords = p
	if a.defaultAccount.rulesLine == "" {
		a.defaultAccount.user.Store(p.defaultUser(acl.Rules{Commands: a.commands}))
	}
}

// Configured returns the users of the cluster metadata as "user" directives. The result is empty if the metadata
// defines no users. It lacks a default user that this node's password directives define completely.
func (a *Registry) Configured() (list []config.User) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.users == nil {
		return nil
	}
	implied := acl.DefaultName + " " + a.mu.passwords.defaultUser(acl.Rules{Commands: a.commands}).StoredRules()
	for _, u := range a.mu.users.List {
		if string(u.Line) == implied {
			continue
		}
		words := strings.Fields(string(u.Line))
		list = append(list, config.User{Name: words[0], Rules: words[1:]})
	}
	return list
}

// installed returns the users of the metadata that are in force, or nil.
func (a *Registry) installed() *metadata.Users {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.users
}

// MayHaveRevokedUsers reports whether the node has started without a leader, and still has only the users that it had saved.
func (a *Registry) MayHaveRevokedUsers() bool { return a.outdated.Load() && len(*a.stored.Load()) > 0 }

// definesDefault reports whether the cluster metadata defines the default user.
func (a *Registry) definesDefault() bool { return a.stored.Load().find(acl.DefaultName) != nil }
