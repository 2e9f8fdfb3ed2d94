package session

//lint:file-ignore ST1005 some messages are redis-server's, to the letter

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
)

// ChangeUsers has change return all users as they are to be from now on, in order of name, and answers once that holds here and at the other
// nodes that answer. change runs on a worker, and again if somebody else was faster.
func (c Client) ChangeUsers(change func([]*acl.User) ([]*acl.User, error), answer func(w *resp.Writer)) {
	s := c.s
	s.changesUsers = true
	var err error
	c.Work(func() { err = s.host.changeUsers(change) }, func(w *resp.Writer) {
		s.changesUsers = false
		if err != nil {
			w.Error("ERR " + err.Error())
		} else {
			answer(w)
		}
		if s.isForbidden() {
			s.conn.CloseAfterFlush()
		}
	})
}

func (h *Host) changeUsers(change func([]*acl.User) ([]*acl.User, error)) error {
	taken, changed := false, false
	users, err := h.Node.Member.ChangeUsers(context.Background(), func(now *cluster.Users) (*cluster.ChangeUsers, error) {
		taken = h.Accounts.take(now) || taken
		before := h.Accounts.List()
		after, err := change(slices.Clone(before))
		if err != nil {
			return nil, err
		}
		o := changeBetween(now, before, after)
		changed = o != nil
		return o, nil
	})
	if err == nil {
		h.Accounts.take(users)
	}
	if err == nil || taken { // somebody else's change may count here since then
		h.endForbidden()
	}
	if err == nil && changed {
		h.Node.Member.SpreadUsers(context.Background())
	}
	return err
}

// changeBetween is what has to be changed of the document's users; nil: nothing. The default user is none of them as long as nobody has changed
// it.
func changeBetween(now *cluster.Users, before, after []*acl.User) *cluster.ChangeUsers {
	kept := map[string]string{} // the document's lines by name
	if now != nil {
		for _, u := range now.List {
			name, _, _ := strings.Cut(string(u.Line), " ")
			kept[name] = string(u.Line)
		}
	}
	same := map[*acl.User]bool{}
	for _, u := range before {
		same[u] = true
	}
	var o cluster.ChangeUsers
	for _, u := range after {
		if line := u.Name + " " + u.String(); !same[u] && kept[u.Name] != line {
			o.Set = append(o.Set, []byte(line))
		}
		delete(kept, u.Name)
	}
	for name := range kept {
		o.Remove = append(o.Remove, name)
	}
	if len(o.Set)+len(o.Remove) == 0 {
		return nil
	}
	slices.Sort(o.Remove)
	return &o
}

// SeedUsers has the users of this node's files count, where the cluster goes by them, and then those that the cluster has.
func (h *Host) SeedUsers(ctx context.Context) error {
	v := h.Config.Load()
	var users []*acl.User
	var err error
	if v.ACLFile != "" {
		users, err = h.ReadUsers()
	} else {
		users, err = h.configuredUsers(v.Users)
	}
	if err != nil {
		return err
	}
	if v.ACLFile != "" && len(users) == 0 && v.RequirePass == "" { // accepted as in Redis, where ACL SAVE fills such a file later
		h.Log.Warn("the aclfile has no users, so it sets no password for the user default", "file", h.aclFile())
	}
	lines := make([][]byte, len(users))
	for i, u := range users {
		lines[i] = []byte(u.Name + " " + u.String())
	}
	current, err := h.Node.Member.SeedUsers(ctx, lines, v.ACLFile != "" || v.UserLines)
	if err != nil {
		return err
	}
	h.Accounts.take(h.Node.Member.Users())
	if h.Accounts.outdated.Store(!current); !current {
		h.Log.Warn("no leader tells who may log in: the users that this node has kept count until one does")
	}
	return nil
}

// RenewUsers has the latest users count if those that the node began with may be outdated.
func (h *Host) RenewUsers(ctx context.Context) {
	for h.Accounts.outdated.Load() && ctx.Err() == nil {
		users, err := h.Node.Member.LatestUsers(ctx)
		if err == nil {
			h.TakeUsers(users)
			h.Accounts.outdated.Store(false)
			return
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// configuredUsers are those of user directives.
func (h *Host) configuredUsers(list []config.User) (users []*acl.User, err error) {
	for _, u := range list {
		err := acl.CheckName(u.Name)
		if err == nil {
			var made *acl.User
			made, err = h.Rules().ReadDirective(u.Name, u.Rules)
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

// ReadUsers reads the aclfile.
func (h *Host) ReadUsers() ([]*acl.User, error) {
	path := h.aclFile()
	text, err := config.ReadText(path)
	if err != nil {
		return nil, fmt.Errorf("Error loading ACLs, opening file '%s': %w", path, err)
	}
	return h.Rules().ReadFile(path, text)
}

// WriteUsers writes the aclfile.
func (h *Host) WriteUsers() error {
	return config.ReplaceFile(h.aclFile(), acl.WriteFile(h.Accounts.List()))
}

func (h *Host) aclFile() string {
	v := h.Config.Load()
	if filepath.IsAbs(v.ACLFile) {
		return v.ACLFile
	}
	return filepath.Join(v.Dir, v.ACLFile)
}

// SetConfig is CONFIG SET. If the document defines the default user, a new requirepass is that user's password on all nodes. The
// cluster is asked first. That may take seconds, during which other changes need not wait.
func (h *Host) SetConfig(pairs []config.Pair, local bool) error {
	i := slices.IndexFunc(pairs, func(p config.Pair) bool { return strings.EqualFold(p.Name, "requirepass") })
	if i < 0 || !h.Accounts.definesDefault() {
		return h.Config.Set(pairs, local)
	}
	if err := h.Config.Check(pairs, local); err != nil {
		return err
	}
	rule := "nopass"
	if password := pairs[i].Value; password != "" {
		rule = ">" + password
	}
	var before, after *acl.User
	err := h.changeDefault(func(u *acl.User) (_ *acl.User, err error) {
		before = u
		after, err = h.Rules().Apply(u, []string{"resetpass", rule})
		return after, err
	})
	if err != nil {
		return &config.SetError{Name: pairs[i].Name, Reason: err}
	}
	if err = h.Config.Set(pairs, local); err == nil {
		return nil
	}
	undo := h.changeDefault(func(u *acl.User) (*acl.User, error) {
		if u.String() != after.String() {
			return u, nil // somebody else has changed the user since
		}
		return before, nil
	})
	if undo != nil {
		err = errors.Join(err, fmt.Errorf("undoing: %w", undo))
	}
	return err
}

func (h *Host) changeDefault(change func(*acl.User) (*acl.User, error)) error {
	return h.changeUsers(func(users []*acl.User) (_ []*acl.User, err error) {
		i := slices.IndexFunc(users, func(u *acl.User) bool { return u.Name == acl.DefaultName })
		users[i], err = change(users[i])
		return users, err
	})
}

// SetPassword takes a changed requirepass on this node.
func (h *Host) SetPassword(v *config.Values) {
	h.Accounts.setPassword(v.RequirePass)
	h.ApplyLimits(v)
}
