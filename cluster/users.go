package cluster

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
)

// Limits on users. Package acl has its own of their names and rules.
const (
	MaxUsers    = 4096
	maxUserText = 2 << 20 // bytes of all users' lines
)

// Users are the users that may log in, the same on all nodes. The server parses their lines.
type Users struct {
	// Version grows by one with each change.
	Version uint64 `json:"version"`
	// List is in order of name.
	List []User `json:"list"`
	// FromFiles says that a node has brought them from its files. If it is alone and has none any more, they go.
	FromFiles bool `json:"from_files,omitempty"`
	// Followed are the names of the users that a standby cluster has from its source, in order.
	Followed []string `json:"followed,omitempty"`
}

// User is one of them.
type User struct {
	// Line is the name, a space, and the rules. It may hold any bytes.
	Line []byte `json:"line"`
	// Born is the version that brought the user. A user that was deleted and made again is another one.
	Born uint64 `json:"born"`
}

// userName is the name that a line begins with.
func userName(line []byte) string {
	name, _, _ := bytes.Cut(line, []byte(" "))
	return string(name)
}

func (u User) same(other User) bool { return u.Born == other.Born && bytes.Equal(u.Line, other.Line) }

func (d *Document) validateUsers(f *faults) {
	if d.Users == nil {
		return
	}
	f.check(len(d.Users.List) <= MaxUsers, "%d users, more than %d", len(d.Users.List), MaxUsers)
	size := 0
	for i, u := range d.Users.List {
		size += len(u.Line)
		f.check(i == 0 || userName(d.Users.List[i-1].Line) < userName(u.Line), "user %.50q does not stand in order of name", userName(u.Line))
	}
	f.check(size <= maxUserText, "the users' rules have %d bytes, more than %d", size, maxUserText)
}

// ChangeUsers changes some users. It is refused if somebody else has changed any since the version that it goes by.
type ChangeUsers struct {
	Version uint64   `json:"version"` // of the users that the change was made from; 0: there were none
	Set     [][]byte `json:"set,omitempty"`
	Remove  []string `json:"remove,omitempty"`
}

// Apply implements Op.
func (o ChangeUsers) Apply(d Document) (Document, error) {
	var now Users
	if d.Users != nil {
		now = *d.Users
	}
	if now.Version != o.Version {
		return d, refuse("the users are at version %d, not at %d", now.Version, o.Version)
	}
	if err := o.checkOwn(&now); err != nil {
		return d, err
	}
	next := Users{Version: now.Version + 1, FromFiles: now.FromFiles, Followed: now.Followed}
	next.List = slices.DeleteFunc(slices.Clone(now.List), func(u User) bool {
		name := userName(u.Line)
		return slices.Contains(o.Remove, name) || slices.ContainsFunc(o.Set, func(set []byte) bool { return userName(set) == name })
	})
	return d.withUsers(next, o.Set)
}

// SeedUsers gives the cluster the users that a node finds in its files as it starts: one that has none, or that consists of this node alone,
// which goes by its files as redis-server does.
type SeedUsers struct {
	Node  NodeID   `json:"node"`
	Users [][]byte `json:"users"`
	// Files says that the node has files of users. Without them it changes nothing, unless the users came from such.
	Files bool `json:"files"`
}

// Apply implements Op.
func (o SeedUsers) Apply(d Document) (Document, error) {
	alone := len(d.Nodes) == 1 && d.Nodes[0].ID == o.Node
	if d.Users != nil && !alone || !o.Files && (d.Users == nil || !d.Users.FromFiles) {
		return d, nil
	}
	next := Users{Version: 1, FromFiles: o.Files}
	if d.Users != nil {
		next.Version, next.Followed = d.Users.Version+1, d.Users.Followed
		next.List = slices.DeleteFunc(slices.Clone(d.Users.List), func(u User) bool { return !next.follows(userName(u.Line)) })
	}
	return d.withUsers(next, slices.DeleteFunc(slices.Clone(o.Users), func(line []byte) bool { return next.follows(userName(line)) }))
}

// withUsers is the document with further users, unless they are those that it has.
func (d Document) withUsers(next Users, more [][]byte) (Document, error) {
	born := map[string]uint64{}
	if d.Users != nil {
		for _, u := range d.Users.List {
			born[userName(u.Line)] = u.Born
		}
	}
	for _, line := range more {
		next.List = append(next.List, User{line, cmp.Or(born[userName(line)], next.Version)})
	}
	slices.SortFunc(next.List, func(a, b User) int { return strings.Compare(userName(a.Line), userName(b.Line)) })
	if d.Users != nil && d.Users.FromFiles == next.FromFiles && slices.Equal(next.Followed, d.Users.Followed) && slices.EqualFunc(next.List, d.Users.List, User.same) {
		return d, nil
	}
	changed := d
	changed.Users = &next
	var f faults
	if changed.validateUsers(&f); len(f) > 0 {
		return d, refuse("%v", f[0])
	}
	return changed, nil
}
