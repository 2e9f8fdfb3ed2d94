package session

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/config"
)

// Accounts holds this node's current ACL users by name. They come from the cluster metadata. Unless the metadata
// defines the default user, that user follows requirepass. A session keeps its Account and loads the user for each
// command, so changes take effect immediately.
type Accounts struct {
	// Log is this node's ACL LOG.
	Log acl.Log
	// Denied counts denials, indexed by rights.Denial. DeniedDatabase counts those of databases, and DeniedCertificate
	// the certificates that name no enabled user.
	Denied            [rights.DeniedChannel + 1]atomic.Int64
	DeniedDatabase    atomic.Int64
	DeniedCertificate atomic.Int64

	commands       *rights.Table
	defaultAccount *Account // the default user
	peerAccount    *Account // for connections from other nodes, which have already checked permissions
	byName         atomic.Pointer[map[string]*Account]
	// outdated is set while the users may be stale. Clients admitted without a password during that time must
	// authenticate as soon as the default user turns out to have one.
	outdated atomic.Bool
	// fileProblem is the reason why the watched aclfile is not in effect, or nil.
	fileProblem atomic.Pointer[string]
	// fileDiffers is set while the watched aclfile is valid, but the cluster has other users.
	fileDiffers atomic.Bool
	// startedWithPassword is true if the node has started with requirepass. The other nodes then have it too, unlike a value
	// from CONFIG SET.
	startedWithPassword bool
	// opened, if set, is called after each change that lets clients in without a password.
	opened func()

	mu struct {
		lock.Leaf
		users     *cluster.Users
		accounts  []*Account // of users.List
		passwords passwords
	}
}

// Account is a stable reference to an ACL user whose rules may change. Once the user is deleted, the Account stays
// deleted, even if a new user gets the same name.
type Account struct {
	user           atomic.Pointer[acl.User]
	deleted        atomic.Bool
	rulesLine      string // the rules that user was parsed from; guarded by Accounts.mu
	createdVersion uint64 // distinguishes successive users of one name; guarded by Accounts.mu

	_     [64]byte // keeps the writes to usage off the cache line of user
	usage accountUsage
}

// User returns the current state of the user. A deleted user has no permissions.
func (a *Account) User() *acl.User { return a.user.Load() }

// passwords holds requirepass and requirepass-previous.
type passwords struct{ current, previous string }

func passwordsOf(v *config.Values) passwords { return passwords{v.RequirePass, v.RequirePassPrevious} }

// applyTo returns u with exactly the passwords p.
func (p passwords) applyTo(u *acl.User) *acl.User {
	return u.WithPrevious("").WithPassword(p.current).WithPrevious(p.previous)
}

// defaultUser returns the default user of a node whose cluster metadata does not define that user.
func (p passwords) defaultUser(rules acl.Rules) *acl.User { return p.applyTo(rules.Default("")) }

func newAccounts(t *Table, p passwords) *Accounts {
	a := &Accounts{commands: buildRuleTable(t), startedWithPassword: p.current != ""}
	rules := acl.Rules{Commands: a.commands}
	a.defaultAccount, a.peerAccount = &Account{}, &Account{}
	a.defaultAccount.user.Store(p.defaultUser(rules))
	a.peerAccount.user.Store(rules.Default(""))
	a.mu.passwords = p
	a.byName.Store(&map[string]*Account{acl.DefaultName: a.defaultAccount})
	return a
}

// buildRuleTable returns the table of commands that ACL rules refer to, and sets Entry.ruleCommand and
// Entry.databases. Rules use the original command names, regardless of rename-command.
func buildRuleTable(t *Table) *rights.Table {
	var list []*rights.Command
	for _, e := range slices.SortedFunc(maps.Values(t.byOriginalName), func(a, b *Entry) int { return a.ID - b.ID }) {
		e.ruleCommand, e.databases = ruleCommandOf(e), databaseScopeOf(e)
		for _, sub := range e.subs {
			sub.ruleCommand, sub.databases = ruleCommandOf(sub), databaseScopeOf(sub)
			e.ruleCommand.Subs = append(e.ruleCommand.Subs, sub.ruleCommand)
		}
		list = append(list, e.ruleCommand)
	}
	return rights.NewTable(list)
}

// ruleCommandOf returns the description of e that ACL rules are matched against.
func ruleCommandOf(e *Entry) *rights.Command {
	return &rights.Command{Name: e.Name, Categories: e.Categories(), Free: e.Row.Flags&command.NoAuth != 0}
}

// Categories returns the command's ACL categories, without the leading "@". The descriptor of a server command is
// adjusted first: its subcommands are stored elsewhere, and it never belongs to @keyspace.
func (e *Entry) Categories() []string {
	row := *e.Row
	if e.Own == nil {
		return row.Categories()
	}
	if e.Container() {
		row.Sub = []command.Command{}
	}
	if row.Group == "generic" {
		row.Group = ""
	}
	return row.Categories()
}

// Rules returns the parser for ACL rules under the current configuration.
func (h *Host) Rules() acl.Rules {
	return acl.Rules{Commands: h.Accounts.commands, AllChannels: h.Config.Load().ACLPubSubDefault == "allchannels"}
}

// Default returns the default user.
func (a *Accounts) Default() *acl.User { return a.defaultAccount.User() }

// allowsAnonymous reports whether new clients are authenticated without a password. They stay authenticated if a
// password is set later.
func (a *Accounts) allowsAnonymous() bool { return a.Default().Open() && !a.outdated.Load() }

// Find returns the user with the given name, or nil.
func (a *Accounts) Find(name string) *acl.User {
	if account := (*a.byName.Load())[name]; account != nil {
		return account.User()
	}
	return nil
}

// List returns all users, sorted by name.
func (a *Accounts) List() []*acl.User {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := make([]*acl.User, len(a.mu.accounts), len(a.mu.accounts)+1)
	for i, account := range a.mu.accounts {
		list[i] = account.User()
	}
	at, found := slices.BinarySearchFunc(list, acl.DefaultName, func(u *acl.User, name string) int { return strings.Compare(u.Name, name) })
	if !found {
		list = slices.Insert(list, at, a.Default())
	}
	return list
}

// Commands returns the table of commands that ACL rules refer to.
func (a *Accounts) Commands() *rights.Table { return a.commands }

// applyUsers installs the users of the cluster metadata and reports whether it did. It ignores a version that is not
// newer than the installed one.
func (a *Accounts) applyUsers(users *cluster.Users) (changed bool) {
	defer a.reportOpening(a.Default())
	a.mu.Lock()
	defer a.mu.Unlock()
	if users == nil || a.mu.users != nil && users.Version <= a.mu.users.Version {
		return false
	}
	before := *a.byName.Load()
	next, accounts := maps.Clone(before), make([]*Account, len(users.List))
	var old []cluster.User
	if a.mu.users != nil {
		old = a.mu.users.List
	}
	var missed []string // the names of old users that have changed or are gone
	for i, u := range users.List {
		if len(old) > 0 && old[0].Born == u.Born && bytes.Equal(old[0].Line, u.Line) {
			accounts[i], old = a.mu.accounts[len(a.mu.accounts)-len(old)], old[1:]
			continue
		}
		name := storedName(u)
		for ; len(old) > 0 && storedName(old[0]) <= name; old = old[1:] {
			missed = append(missed, storedName(old[0]))
		}
		accounts[i] = a.updateLocked(before[name], u)
		next[name] = accounts[i]
	}
	for _, u := range old {
		missed = append(missed, storedName(u))
	}
	rules := acl.Rules{Commands: a.commands}
	for _, name := range missed {
		switch _, exists := findStoredUser(users, name); {
		case exists:
		case name == acl.DefaultName:
			a.defaultAccount.rulesLine = ""
			a.defaultAccount.user.Store(a.mu.passwords.defaultUser(rules))
		default:
			delete(next, name)
		}
	}
	a.mu.users, a.mu.accounts = users, accounts
	a.byName.Store(&next)
	for _, name := range missed {
		if account := before[name]; next[name] != account {
			account.deleted.Store(true)
			account.user.Store(rules.New(name))
		}
	}
	return true
}

// updateLocked applies the stored form of a user to the account with its name, which may be nil. It returns that account, or a new
// one if the user is new.
func (a *Accounts) updateLocked(account *Account, u cluster.User) *Account {
	if account == nil || account != a.defaultAccount && account.createdVersion != u.Born {
		account = &Account{createdVersion: u.Born}
	}
	name, rest, _ := strings.Cut(string(u.Line), " ")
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

func storedName(u cluster.User) string {
	name, _, _ := bytes.Cut(u.Line, []byte(" "))
	return string(name)
}

// findStoredUser returns the line of a user of the cluster metadata. users may be nil.
func findStoredUser(users *cluster.Users, name string) (line []byte, found bool) {
	if users == nil {
		return nil, false
	}
	at, found := slices.BinarySearchFunc(users.List, name, func(u cluster.User, name string) int { return strings.Compare(storedName(u), name) })
	if !found {
		return nil, false
	}
	return users.List[at].Line, true
}

// reportOpening calls opened if the default user needs no password, but did before a change.
func (a *Accounts) reportOpening(before *acl.User) {
	if a.opened != nil && !before.Open() && a.Default().Open() {
		a.opened()
	}
}

// setPasswords applies new passwords. They become the default user's unless the cluster metadata defines that user.
func (a *Accounts) setPasswords(p passwords) {
	defer a.reportOpening(a.Default())
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.passwords = p
	if a.defaultAccount.rulesLine == "" {
		a.defaultAccount.user.Store(p.defaultUser(acl.Rules{Commands: a.commands}))
	}
}

// Configured returns the users of the cluster metadata as "user" directives. The result is empty if the metadata
// defines no users.
func (a *Accounts) Configured() (list []config.User) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.users == nil {
		return nil
	}
	for _, u := range a.mu.users.List {
		words := strings.Fields(string(u.Line))
		list = append(list, config.User{Name: words[0], Rules: words[1:]})
	}
	return list
}

// definesDefault reports whether the cluster metadata defines the default user.
func (a *Accounts) definesDefault() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.defaultAccount.rulesLine != ""
}
