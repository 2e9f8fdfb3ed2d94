package accounts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// The directives requirepass and requirepass-previous stand for the passwords of the default user. The metadata has only their hashes,
// so a node knows their text only if its files have it, or it was running during the CONFIG SET.

// hashPrefix precedes the hash that CONFIG GET shows for a password whose text the node does not know, as in ACL LIST.
const hashPrefix = "#"

// passwordsInForce returns the values of the two directives for the current default user. candidates has texts that may be its passwords.
func (a *Registry) passwordsInForce(candidates ...string) passwords {
	show := func(hashes ...string) string {
		if len(hashes) == 0 || hashes[0] == "" {
			return ""
		}
		if i := slices.IndexFunc(candidates, func(text string) bool { return slices.Contains(hashes, acl.Digest(text)) }); i >= 0 {
			return candidates[i]
		}
		return hashPrefix + hashes[0]
	}
	current, previous := a.Default().Rotation()
	return passwords{show(current...), show(previous)}
}

// Shown returns the value of a directive as CONFIG GET shows it. That is its configured value, unless it is a password.
func (a *Registry) Shown(p config.Pair) string {
	if !isPassword(p) {
		return p.Value
	}
	own := passwordsOf(a.config.Load())
	inForce := a.passwordsInForce(own.current, own.previous)
	if strings.EqualFold(p.Name, itemPassword) {
		return inForce.current
	}
	return inForce.previous
}

func isPassword(p config.Pair) bool {
	return strings.EqualFold(p.Name, itemPassword) || strings.EqualFold(p.Name, itemPrevious)
}

// LearnPasswords updates the directives after a CONFIG SET on another node, if its passwords are still in force.
func (m *Manager) LearnPasswords(texts [][]byte) error {
	own := passwordsOf(m.Accounts.config.Load())
	candidates := []string{own.current, own.previous}
	for _, text := range texts {
		candidates = append(candidates, string(text))
	}
	inForce := m.Accounts.passwordsInForce(candidates...)
	pairs := []config.Pair{{Name: itemPassword, Value: inForce.current}, {Name: itemPrevious, Value: inForce.previous}}
	pairs = slices.DeleteFunc(pairs, func(p config.Pair) bool { return p.Value != "" && !slices.Contains(candidates, p.Value) })
	return m.Accounts.config.Set(pairs, true)
}

// SetConfig implements CONFIG SET, in which requirepass and requirepass-previous change the default user on all nodes. set applies the
// pairs to the configuration. The cluster is updated first, without holding up other configuration changes, because that can take
// seconds. If set then fails, the user is restored.
func (m *Manager) SetConfig(pairs []config.Pair, local bool, set func(pairs []config.Pair, local bool) error) error {
	// A tool may send back the hash that CONFIG GET has shown.
	pairs = slices.DeleteFunc(slices.Clone(pairs), func(p config.Pair) bool {
		return isPassword(p) && strings.HasPrefix(p.Value, hashPrefix) && p.Value == m.Accounts.Shown(config.Pair{Name: p.Name})
	})
	i := slices.IndexFunc(pairs, isPassword)
	if i < 0 {
		return set(pairs, local)
	}
	next, err := m.Accounts.config.Preview(pairs, local)
	if err != nil {
		return err
	}
	var before, after *acl.User
	err = m.changeDefault(func(u *acl.User) *acl.User {
		before, after = u, m.withPasswordsOf(pairs, u)
		return after
	})
	if err != nil {
		return &config.SetError{Name: pairs[i].Name, Reason: err}
	}
	if err = set(pairs, local); err != nil {
		undo := m.changeDefault(func(u *acl.User) *acl.User {
			if u.String() != after.String() {
				return u // a concurrent change has replaced the user
			}
			return before
		})
		if undo != nil {
			err = errors.Join(err, fmt.Errorf("undoing: %w", undo))
		}
	}
	m.recordDefault()
	m.Cluster.SpreadSettings(context.Background(), [][]byte{[]byte(next.RequirePass), []byte(next.RequirePassPrevious)})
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
	current, setsCurrent := set[itemPassword]
	previous, setsPrevious := set[itemPrevious]
	switch {
	case !setsPrevious && u.HasPrevious(own.previous):
		return u.WithPassword(current)
	case !setsCurrent:
		return u.WithPrevious(previous)
	}
	return passwords{current, previous}.applyTo(u)
}

// changeDefault is commit for the default user alone.
func (m *Manager) changeDefault(change func(*acl.User) *acl.User) error {
	list := func() []*acl.User { return []*acl.User{m.Accounts.Default()} }
	_, err := m.commit(context.Background(), list, func(users []*acl.User) ([]*acl.User, error) {
		users[0] = change(users[0])
		return users, nil
	})
	return err
}
