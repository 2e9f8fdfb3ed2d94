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
	"unicode/utf8"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
)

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
	accounts := c.s.host.Accounts
	c.changeUsers(func() []*acl.User { return accounts.listNamed(names) }, change, answer)
}

func (c Client) changeUsers(list func() []*acl.User, change func([]*acl.User) ([]*acl.User, error), answer func(w *resp.Writer)) {
	s := c.s
	s.changingUsers = true
	var err error
	c.Work(func() { err = s.host.changeUsers(context.Background(), list, change) }, func(w *resp.Writer) {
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

// changeUsers replaces the users that list returns, sorted by name, by the result of change. It commits that to the cluster
// metadata, enforces it on this node, and notifies the other nodes. It must not be called on a loop.
func (h *Host) changeUsers(ctx context.Context, list func() []*acl.User, change func([]*acl.User) ([]*acl.User, error)) error {
	taken, changed := false, false
	users, err := h.Node.Member.ChangeUsers(ctx, func(now *cluster.Users) (*cluster.ChangeUsers, error) {
		taken = h.Accounts.applyUsers(now) || taken
		before := list()
		after, err := change(slices.Clone(before))
		if err == nil {
			sortUsers(after)
			modified, _ := compareUsers(before, after)
			err = checkUserLevels(h.Node.Member.View(), h.Node.Member.ID.Node, modified)
		}
		if err != nil {
			return nil, err
		}
		o := diffUsers(now, before, after)
		changed = o != nil
		return o, nil
	})
	if err == nil {
		h.Accounts.applyUsers(users)
	}
	if err == nil || taken { // even a failed attempt may have installed a concurrent change
		h.enforceUsers()
	}
	if err == nil && changed {
		h.Node.Member.SpreadUsers(ctx)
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

// SeedUsers runs at startup. It offers the users of the aclfile or the user directives to the cluster, which may adopt
// them, and then installs the cluster's users.
func (h *Host) SeedUsers(ctx context.Context) error {
	v := h.Config.Load()
	users, err := h.initialUsers()
	if v.ACLFileWatch && h.Node.Internal().Joined() {
		if err := h.recordJoiningFile(users); err != nil {
			return err
		}
	}
	stored := h.Node.Member.Users()
	h.Accounts.applyUsers(stored) // so that a file that opens the default user is reported
	if err == nil {
		err = h.checkInitialUsers(users, stored)
	}
	// A faulty file reaches all nodes at once, and must not keep them from restarting. WatchACLFile reports it.
	keepsStored := v.ACLFileWatch && stored != nil && (err != nil || len(users) == 0)
	if err != nil && !keepsStored {
		return err
	}
	if v.ACLFile != "" && len(users) == 0 && v.RequirePass == "" && !keepsStored { // accepted as in Redis, where ACL SAVE fills such a file later
		h.Log.Warn("the aclfile has no users, so it sets no password for the default user", "file", h.aclFile())
	}
	lines := make([][]byte, len(users))
	for i, u := range users {
		lines[i] = []byte(u.Name + " " + u.StoredRules())
	}
	hasFiles := v.ACLFile != "" || v.UserLines
	if keepsStored {
		lines, hasFiles = stored.Lines(), stored.FromFiles
	}
	current, err := h.Node.Member.SeedUsers(ctx, lines, hasFiles)
	if err != nil {
		return err
	}
	h.Accounts.applyUsers(h.Node.Member.Users())
	if h.Accounts.outdated.Store(!current); !current {
		h.Log.Warn("cannot get the current ACL users from a leader: using this node's saved users until one is reachable")
	}
	if !v.ACLFileWatch {
		h.warnOfIgnoredUsers(users, hasFiles)
	}
	h.warnOfIgnoredPassword(v)
	return nil
}

// checkInitialUsers returns an error if the cluster would adopt users whose rules its feature level does not allow.
func (h *Host) checkInitialUsers(users []*acl.User, stored *cluster.Users) error {
	v := h.Node.Member.View()
	isAlone := v != nil && len(v.Document.Nodes) == 1
	if stored != nil && !isAlone { // the cluster keeps its users
		return nil
	}
	if err := checkUserLevels(v, h.Node.Member.ID.Node, users); err != nil {
		return fmt.Errorf("%w; until then, remove the rule from this node's files", err)
	}
	return nil
}

// RenewUsers fetches and installs the latest users if those from startup may be outdated. It retries every second until
// it succeeds or ctx ends.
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

// configuredUsers parses the user directives.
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

// initialUsers returns the users of the aclfile, or else those of the user directives.
func (h *Host) initialUsers() ([]*acl.User, error) {
	if h.Config.Load().ACLFile != "" {
		return h.ReadUsers()
	}
	return h.configuredUsers(h.Config.Load().Users)
}

// ReadUsers reads and parses the aclfile, without installing its users.
func (h *Host) ReadUsers() ([]*acl.User, error) {
	path := h.aclFile()
	text, err := config.ReadText(path)
	if err != nil {
		return nil, fmt.Errorf("Error loading ACLs, opening file '%s': %w", path, err)
	}
	return h.Rules().ReadFile(path, text)
}

// WriteUsers replaces the aclfile with the current users.
func (h *Host) WriteUsers() error {
	return config.ReplaceFile(h.aclFile(), acl.WriteFile(h.Accounts.List()))
}

// aclFile returns the path of the aclfile, resolved against the data directory.
func (h *Host) aclFile() string {
	v := h.Config.Load()
	if filepath.IsAbs(v.ACLFile) {
		return v.ACLFile
	}
	return filepath.Join(v.Dir, v.ACLFile)
}

// SetConfig implements CONFIG SET. If the cluster metadata defines the default user, requirepass and
// requirepass-previous change that user's passwords on all nodes. The cluster is updated first, without holding up other
// configuration changes, because that can take seconds. If the local change then fails, the user is restored.
func (h *Host) SetConfig(pairs []config.Pair, local bool) error {
	i := slices.IndexFunc(pairs, func(p config.Pair) bool {
		return strings.EqualFold(p.Name, "requirepass") || strings.EqualFold(p.Name, "requirepass-previous")
	})
	if i < 0 || !h.Accounts.definesDefault() {
		return h.Config.Set(pairs, local)
	}
	if err := h.Config.Check(pairs, local); err != nil {
		return err
	}
	var before, after *acl.User
	err := h.changeDefault(func(u *acl.User) (*acl.User, error) {
		before, after = u, h.withPasswordsOf(pairs, u)
		return after, nil
	})
	if err != nil {
		return &config.SetError{Name: pairs[i].Name, Reason: err}
	}
	if err = h.Config.Set(pairs, local); err == nil {
		return nil
	}
	undo := h.changeDefault(func(u *acl.User) (*acl.User, error) {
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
func (h *Host) withPasswordsOf(pairs []config.Pair, u *acl.User) *acl.User {
	own := passwordsOf(h.Config.Load())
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

// changeDefault is changeUsers for the default user alone.
func (h *Host) changeDefault(change func(*acl.User) (*acl.User, error)) error {
	list := func() []*acl.User { return []*acl.User{h.Accounts.Default()} }
	return h.changeUsers(context.Background(), list, func(users []*acl.User) (_ []*acl.User, err error) {
		users[0], err = change(users[0])
		return users, err
	})
}

// SetPassword applies a changed requirepass or requirepass-previous on this node.
func (h *Host) SetPassword(v *config.Values) {
	h.Accounts.setPasswords(passwordsOf(v))
	h.ApplyLimits(v)
}
