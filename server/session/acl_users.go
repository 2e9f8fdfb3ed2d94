package session

import (
	"context"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/access/audit"
	"github.com/larder-db/larder/server/resp"
)

// This file connects package accounts to the node and to the handlers of ACL and CONFIG.

// newAccounts returns the registry for a command table. It also sets Entry.permissions.
func newAccounts(c *config.Config, t *Table, opened func()) *accounts.Registry {
	var list []*rights.Command
	for _, e := range slices.SortedFunc(maps.Values(t.byOriginalName), func(a, b *Entry) int { return a.ID - b.ID }) {
		e.permissions = accounts.DescribeCommand(e.Name, e.Descriptor, e.Categories())
		for _, sub := range e.subs {
			sub.permissions = accounts.DescribeCommand(sub.Name, sub.Descriptor, sub.Categories())
			e.permissions.Rule.Subs = append(e.permissions.Rule.Subs, sub.permissions.Rule)
		}
		list = append(list, e.permissions.Rule)
	}
	return accounts.NewRegistry(c, rights.NewTable(list), t.renames, opened)
}

// Categories returns the command's ACL categories, without the leading "@". The descriptor of a server command is
// adjusted first: its subcommands are stored elsewhere, and it never belongs to @keyspace.
func (e *Entry) Categories() []string {
	desc := *e.Descriptor
	if e.Own == nil {
		return desc.Categories()
	}
	if e.Container() {
		desc.Sub = []command.Command{}
	}
	if desc.Group == "generic" {
		desc.Group = ""
	}
	return desc.Categories()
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

// Rules returns the parser for ACL rules under the current configuration.
func (h *Host) Rules() acl.Rules { return h.Accounts.Rules() }

// SetPassword applies a changed requirepass or requirepass-previous on this node.
func (h *Host) SetPassword(v *config.Values) {
	h.Accounts.SetPasswords(v)
	h.ApplyLimits(v)
}

// ChangeUsers modifies the cluster's ACL users. change receives those with the given names, sorted by name, and returns their
// replacements. It runs on a worker, and runs again after a conflict with a concurrent change. answer writes
// the reply once the change is in effect on this node and on all reachable nodes. If the change fails, the client gets
// the error instead.
func (c Client) ChangeUsers(names []string, change func([]*acl.User) ([]*acl.User, error), answer func(w *resp.Writer)) {
	h := c.s.host
	list := func() []*acl.User { return h.Accounts.ListNamed(names) }
	c.changeUsers(func() error { return h.Users.Change(context.Background(), list, change) }, answer)
}

// LoadUsers is like ChangeUsers, but replaces all users with those of the aclfile.
func (c Client) LoadUsers(answer func(w *resp.Writer)) {
	h := c.s.host
	c.changeUsers(func() error { return h.Users.LoadFile(context.Background()) }, answer)
}

func (c Client) changeUsers(change func() error, answer func(w *resp.Writer)) {
	s := c.s
	s.changingUsers = true
	var err error
	c.Work(func() { err = change() }, func(w *resp.Writer) {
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
