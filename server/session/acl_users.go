package session

import (
	"context"
	"maps"
	"slices"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/audit"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/accounts"
	"github.com/larder-db/larder/server/session/internal/permissions"
)

// This file connects package accounts to the node and to the handlers of ACL and CONFIG.

// newAccounts returns the registry for a command table. It also sets Entry.permissions.
func newAccounts(c *config.Config, t *Table, opened func()) *Accounts {
	var list []*rights.Command
	for _, e := range slices.SortedFunc(maps.Values(t.byOriginalName), func(a, b *Entry) int { return a.ID - b.ID }) {
		e.permissions = permissions.Describe(e.Name, e.Row, e.Categories())
		for _, sub := range e.subs {
			sub.permissions = permissions.Describe(sub.Name, sub.Row, sub.Categories())
			e.permissions.Rule.Subs = append(e.permissions.Rule.Subs, sub.permissions.Rule)
		}
		list = append(list, e.permissions.Rule)
	}
	return accounts.NewRegistry(c, rights.NewTable(list), t.renames, opened)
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

// CheckUsers returns an error if the aclfile or a user directive of a configuration is invalid.
func CheckUsers(c *config.Config, table *Table) error {
	_, err := newAccounts(c, table, func() {}).InitialUsers()
	return err
}

// SetAudit enables audit logging of all logins and of the commands that words select. The words use the syntax of ACL
// rules, except that a name without a sign adds the command.
func (h *Host) SetAudit(log *audit.Log, words []string) error {
	byID := make([]*rights.Command, len(h.Table.Names))
	for _, e := range h.Table.All() {
		byID[e.ID] = e.permissions.Rule
		for _, sub := range e.subs {
			byID[sub.ID] = sub.permissions.Rule
		}
	}
	err := h.Accounts.EnableAudit(log, words, byID)
	h.audit = h.Accounts.Audit
	return err
}

func (h *Host) users() *accounts.Manager {
	member := h.Node.Member
	return &accounts.Manager{Accounts: h.Accounts, Cluster: member, Self: member.ID.Node, Log: h.Log, Enforce: h.enforceUsers}
}

// Rules returns the parser for ACL rules under the current configuration.
func (h *Host) Rules() acl.Rules { return h.Accounts.Rules() }

// SeedUsers runs at startup. It offers the users of the aclfile or the user directives to the cluster, which may adopt
// them, and then installs the cluster's users.
func (h *Host) SeedUsers(ctx context.Context) error {
	return h.users().Seed(ctx, h.Node.Internal().Joined())
}

// RenewUsers installs the latest users if those from startup may be outdated. It retries until it succeeds or ctx ends.
func (h *Host) RenewUsers(ctx context.Context) { h.users().Renew(ctx) }

// TakeUsers installs newer users from the cluster metadata and enforces them on connected clients. It must not be
// called on a loop.
func (h *Host) TakeUsers(users *cluster.Users) { h.users().Take(users) }

// WatchACLFile applies the aclfile whenever it changes, until ctx ends.
func (h *Host) WatchACLFile(ctx context.Context) { h.users().WatchACLFile(ctx) }

// ReadUsers reads and parses the aclfile, without installing its users.
func (h *Host) ReadUsers() ([]*acl.User, error) { return h.Accounts.ReadUsers() }

// WriteUsers replaces the aclfile with the current users.
func (h *Host) WriteUsers() error { return h.Accounts.WriteUsers() }

// SetConfig implements CONFIG SET, which can change the passwords of the default user on all nodes.
func (h *Host) SetConfig(pairs []config.Pair, local bool) error {
	return h.users().SetConfig(pairs, local)
}

// SetPassword applies a changed requirepass or requirepass-previous on this node.
func (h *Host) SetPassword(v *config.Values) {
	h.Accounts.SetPasswords(v)
	h.ApplyLimits(v)
}

// ChangeUsers modifies the cluster's ACL users. change receives all users, sorted by name, and returns the complete new
// list. It runs on a worker, and runs again after a conflict with a concurrent change. answer writes
// the reply once the change is in effect on this node and on all reachable nodes. If the change fails, the client gets
// the error instead.
func (c Client) ChangeUsers(change func([]*acl.User) ([]*acl.User, error), answer func(w *resp.Writer)) {
	c.changeUsers(c.s.host.Accounts.List, change, answer)
}

// ChangeNamedUsers is like ChangeUsers, but change receives and replaces only the users with the given names. It takes less time
// among many users.
func (c Client) ChangeNamedUsers(names []string, change func([]*acl.User) ([]*acl.User, error), answer func(w *resp.Writer)) {
	registry := c.s.host.Accounts
	c.changeUsers(func() []*acl.User { return registry.ListNamed(names) }, change, answer)
}

func (c Client) changeUsers(list func() []*acl.User, change func([]*acl.User) ([]*acl.User, error), answer func(w *resp.Writer)) {
	s := c.s
	s.changingUsers = true
	var err error
	c.Work(func() { err = s.host.users().Change(context.Background(), list, change) }, func(w *resp.Writer) {
		s.changingUsers = false
		if err != nil {
			w.Error("ERR " + err.Error())
		} else {
			answer(w)
		}
		if s.mustDisconnect() {
			s.conn.CloseAfterFlush()
		}
	})
}
